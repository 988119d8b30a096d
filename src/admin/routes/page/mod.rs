//! The files of the web UI, and their security headers.
//!
//! The scripts are ES modules with JSDoc types, served as they are written. `app.js` is the entry point,
//! `views/` has a module for each view, and `types.js` describes the API to the type checker.
//!
//! Every response over TCP forbids framing and loading from other origins.

use std::io::Write;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;

/// A file of the web UI.
#[derive(Clone, Copy)]
struct File {
    path: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

macro_rules! script {
    ($path:literal) => {
        File {
            path: concat!("/", $path),
            content_type: "text/javascript; charset=utf-8",
            content: include_bytes!($path),
        }
    };
}

const FILES: [File; 26] = [
    File { path: "/", content_type: "text/html; charset=utf-8", content: include_bytes!("index.html") },
    File { path: "/app.css", content_type: "text/css; charset=utf-8", content: include_bytes!("app.css") },
    script!("api.js"),
    script!("app.js"),
    script!("chart.js"),
    script!("confirm.js"),
    script!("dom.js"),
    script!("format.js"),
    script!("frame.js"),
    script!("list.js"),
    script!("route.js"),
    script!("state.js"),
    script!("widgets.js"),
    script!("views/access.js"),
    script!("views/acl.js"),
    script!("views/bridge.js"),
    script!("views/device.js"),
    script!("views/devices.js"),
    script!("views/groups.js"),
    script!("views/live.js"),
    script!("views/log.js"),
    script!("views/login.js"),
    script!("views/overview.js"),
    script!("views/queue.js"),
    script!("views/queues.js"),
    script!("views/retained.js"),
];

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'";

pub(crate) fn router() -> Router {
    FILES.into_iter().fold(Router::new(), |router, file| {
        router.route(file.path, get(async move |headers: HeaderMap| serve(file, &headers)))
    })
}

fn serve(file: File, headers: &HeaderMap) -> Response {
    let File { content_type, content, .. } = file;
    // The ETag is weak, because the compressed response has the same one.
    let tag = format!("W/\"{:08x}\"", crc32c::crc32c(content));
    let caching =
        [(header::ETAG, &*tag), (header::CACHE_CONTROL, "no-cache"), (header::VARY, "accept-encoding")];
    if headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes()) {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    let kind = [(header::CONTENT_TYPE, content_type)];
    match accepts_gzip(headers).then(|| gzip(content)).flatten() {
        Some(compressed) => (caching, kind, [(header::CONTENT_ENCODING, "gzip")], compressed).into_response(),
        None => (caching, kind, content).into_response(),
    }
}

/// Whether the request accepts gzip. A coding with a weight is ignored, since the weight may be 0.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let codings = headers.get(header::ACCEPT_ENCODING).and_then(|codings| codings.to_str().ok());
    codings.is_some_and(|codings| codings.split(',').any(|coding| coding.trim() == "gzip"))
}

/// Browsers cache the files, so they are compressed for each request instead of kept in memory.
fn gzip(content: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).ok()?;
    encoder.finish().ok()
}

/// Restores the names `.` and `..` in a path. A browser resolves them however they are encoded, so the web UI
/// puts a NUL, which no name has, before them.
pub(crate) async fn restore_dot_names(mut request: Request) -> Request {
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    if target.contains("/%00.")
        && let Ok(uri) = target.replace("/%00.", "/.").parse()
    {
        *request.uri_mut() = uri;
    }
    request
}

/// Adds the security headers.
pub(crate) async fn add_security_headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_small_and_asks_nobody_else() {
        let bytes: usize = FILES.iter().map(|file| gzip(file.content).unwrap().len()).sum();
        assert!(bytes <= 60_000, "a browser loads {bytes} bytes");
        for File { path, content, .. } in FILES {
            let text = std::str::from_utf8(content).unwrap();
            let elsewhere = text.split("://").skip(1).filter(|rest| !rest.starts_with("www.w3.org/2000/svg"));
            assert_eq!(elsewhere.count(), 0, "{path} names another host");
            assert!(!text.contains("innerHTML") && !text.contains(" style="), "{path}");
        }
    }

    #[test]
    fn every_module_that_is_imported_is_served() {
        for File { path, content, .. } in FILES {
            let folder = &path[..=path.rfind('/').unwrap()];
            for line in
                std::str::from_utf8(content).unwrap().lines().filter(|line| line.starts_with("import "))
            {
                let module = line.split('\'').nth(1).unwrap();
                let wanted = module.replace("../", "/").replace("./", folder);
                assert!(FILES.iter().any(|file| file.path == wanted), "{path} imports {wanted}");
            }
        }
    }

    #[test]
    fn a_file_is_compressed_only_for_a_browser_that_accepts_gzip() {
        for (accepted, is_compressed) in [("br, gzip", true), ("identity", false), ("gzip;q=0", false)] {
            let headers =
                HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            let response = serve(FILES[2], &headers);
            assert_eq!(
                response.headers().contains_key(header::CONTENT_ENCODING),
                is_compressed,
                "{accepted}"
            );
        }
    }

    #[test]
    fn a_file_that_the_browser_has_is_not_sent_again() {
        let first = serve(FILES[2], &HeaderMap::new());
        let mut headers = HeaderMap::new();
        headers.insert(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone());
        assert_eq!(serve(FILES[2], &headers).status(), StatusCode::NOT_MODIFIED);
    }
}
