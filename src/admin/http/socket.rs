//! The Unix socket: its file mode, and replacing a stale one.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};

/// Milliseconds that the process behind an existing socket has to accept.
const CONNECT_MILLIS_MAX: u64 = 1000;

/// The socket's file mode: access for its owner only.
const MODE: u32 = 0o600;

/// The kernel's list of Unix sockets. A line ends with the path to which its socket was bound, if any.
const SOCKET_LIST: &str = "/proc/net/unix";
/// The fields of such a line before the path.
const FIELDS_BEFORE_PATH: usize = 7;

/// Listens on `path`, for the owner of the process only. Replaces a stale socket.
///
/// # Errors
/// When another process listens there, the path is not a socket, or the file system returns an error.
pub(crate) async fn bind(path: &Path) -> io::Result<UnixListener> {
    bind_at(path)
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("admin socket {}: {error}", path.display())))
}

async fn bind_at(path: &Path) -> io::Result<UnixListener> {
    check_not_taken(path).await?;
    // The socket is bound under a temporary name, restricted to its owner, and then renamed. So no other user
    // can open `path` at any moment, and a stale socket is replaced atomically.
    let temporary = temporary_path(path);
    remove_socket(&temporary)?;
    let listener = UnixListener::bind(&temporary).map_err(with_remedy)?;
    fs::set_permissions(&temporary, Permissions::from_mode(MODE)).map_err(with_remedy)?;
    fs::rename(&temporary, path)?;
    Ok(listener)
}

/// Adds the remedy whatever the error is, because each file system without sockets reports another one.
fn with_remedy(error: io::Error) -> io::Error {
    let remedy = "set admin.socket to a path in an existing folder that this user may write, such as \
                  /run/tidegate/admin.sock; FAT and exFAT cannot hold a socket";
    io::Error::new(error.kind(), format!("{error}; {remedy}"))
}

async fn check_not_taken(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(meta) if !meta.file_type().is_socket() => {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket"));
        }
        Ok(_) => {}
    }
    let connect = UnixStream::connect(path);
    let is_taken = match tokio::time::timeout(Duration::from_millis(CONNECT_MILLIS_MAX), connect).await {
        Ok(Err(error)) => match error.kind() {
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => false,
            // Look the socket up in the kernel's list: another user's socket denies access even if it is stale.
            io::ErrorKind::PermissionDenied => is_listed(path),
            _ => return Err(error),
        },
        Ok(Ok(_)) | Err(_) => true,
    };
    if is_taken {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process listens on this socket"));
    }
    Ok(())
}

/// Whether a process in this network namespace has bound a socket to `path`, or to its temporary path: the
/// kernel's list does not follow a rename.
fn is_listed(path: &Path) -> bool {
    let real = |path: &Path| Some(path.with_file_name(".").canonicalize().ok()?.join(path.file_name()?));
    let Some(path) = real(path) else { return false };
    let Ok(list) = fs::File::open(SOCKET_LIST) else { return false };
    let wanted = [temporary_path(&path), path];
    BufReader::new(list).split(b'\n').map_while(Result::ok).any(|line| {
        let line = String::from_utf8_lossy(&line);
        bound_path(&line).and_then(real).is_some_and(|bound| wanted.contains(&bound))
    })
}

/// The path in a line of [`SOCKET_LIST`]. It may have blanks.
fn bound_path(line: &str) -> Option<&Path> {
    let mut rest = line;
    for _ in 0..FIELDS_BEFORE_PATH {
        rest = rest.trim_start().split_once(' ')?.1;
    }
    Some(Path::new(rest))
}

/// A temporary path in the socket's folder. It is no longer than `path`, because the system limits the length
/// of a socket's path.
fn temporary_path(path: &Path) -> PathBuf {
    path.with_file_name("~")
}

fn remove_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(meta) if meta.file_type().is_socket() => fs::remove_file(path),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
    }

    #[test]
    fn only_the_owner_may_open_the_socket() {
        run(async {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("admin.sock");
            let _listener = bind(&path).await.unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
            UnixStream::connect(&path).await.unwrap();
        });
    }

    #[test]
    fn a_socket_that_a_dead_process_left_is_replaced() {
        run(async {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("admin.sock");
            drop(bind(&path).await.unwrap());
            assert!(path.exists(), "dropping a listener leaves its file");
            let _listener = bind(&path).await.unwrap();
            UnixStream::connect(&path).await.unwrap();
        });
    }

    #[test]
    fn a_socket_that_somebody_serves_is_left_alone() {
        run(async {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("admin.sock");
            let _listener = bind(&path).await.unwrap();
            let error = bind(&path).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
            assert!(error.to_string().contains("admin.sock"), "{error}");
        });
    }

    #[test]
    fn a_file_that_is_no_socket_is_left_alone() {
        run(async {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("admin.sock");
            fs::write(&path, "precious").unwrap();
            assert_eq!(bind(&path).await.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
        });
    }

    #[test]
    fn a_served_socket_is_told_from_a_stale_one_without_connecting() {
        run(async {
            let dir = tempfile::Builder::new().prefix("two words").tempdir().unwrap();
            let path = dir.path().join("admin.sock");
            let listener = bind(&path).await.unwrap();
            assert!(is_listed(&path));
            drop(listener);
            assert!(!is_listed(&path));
        });
    }
}
