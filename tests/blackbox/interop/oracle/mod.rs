//! What Mosquitto does, for the tests that expect the same of tidegate.
//!
//! An update of Mosquitto or OpenSSL may decide an edge case otherwise, which must fail no quick test. So those
//! take Mosquitto's answers from the files in this folder, and `tests/run rest` asks the installed program.

use std::fs;
use std::path::Path;

/// Where a test gets Mosquitto's answers.
#[derive(Clone, Copy, Debug)]
pub enum Oracle {
    Recorded,
    /// With `TIDEGATE_WRITE_ORACLE=1`, its answers replace the recorded ones.
    Installed,
}

impl Oracle {
    /// The answer that is recorded in `file`, or that `ask` gets from the installed Mosquitto.
    pub fn bytes(self, file: &str, ask: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/blackbox/interop/oracle").join(file);
        match self {
            Self::Recorded => fs::read(path).expect(file),
            Self::Installed => {
                let answer = ask();
                if std::env::var_os("TIDEGATE_WRITE_ORACLE").is_some() {
                    fs::write(path, &answer).unwrap();
                }
                answer
            }
        }
    }

    /// As [`bytes`](Self::bytes), for an answer in words.
    pub fn text(self, file: &str, ask: impl FnOnce() -> String) -> String {
        String::from_utf8(self.bytes(file, || ask().into_bytes())).unwrap()
    }
}
