//! Libraries that replace calls of the C library in a gateway, by `LD_PRELOAD`. A static program ignores them.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{GatewayOptions, needs};

/// Each sync takes 20 ms longer, as on an SD card. In memory a sync takes no time.
const SLOW_SYNCS: &str = "
    #include <sys/syscall.h>
    #include <unistd.h>
    int fsync(int file) { usleep(20000); return syscall(SYS_fsync, file); }
    int fdatasync(int file) { usleep(20000); return syscall(SYS_fdatasync, file); }
";

impl GatewayOptions {
    /// Compiles the C `source` to `preloaded.so` in `folder`, for the gateway to load. `None`: the test is skipped.
    pub fn preload(self, source: &str, folder: &Path) -> Option<Self> {
        let compiler = needs::program("cc").inspect_err(|missing| needs::lack(missing)).ok()?;
        let file = folder.join("preloaded.c");
        let library = file.with_extension("so");
        fs::write(&file, source).unwrap();

        let mut command = Command::new(compiler);
        let done =
            command.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(file).arg("-ldl").output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Some(self.variable("LD_PRELOAD", library.to_str().unwrap()))
    }

    /// For a test that needs a client to be quicker than a commit.
    pub fn slow_syncs(self, folder: &Path) -> Option<Self> {
        self.preload(SLOW_SYNCS, folder)
    }
}
