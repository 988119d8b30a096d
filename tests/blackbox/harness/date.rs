//! Shifts the date or the uptime of one gateway process, and of nothing else. Linux on x86-64.
//!
//! The program asks the kernel's vDSO directly, so libfaketime has no effect on it. Here the test overwrites
//! `clock_gettime` in the vDSO of its own child: the system call, plus some seconds for one clock.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;

use super::{Gateway, PATIENCE, eventually};

pub const DAY_SECS: i64 = 86_400;

/// `mov eax, 228; syscall; cmp edi, CLOCK`, without the clock.
const CALL: [u8; 9] = [0xb8, 0xe4, 0, 0, 0, 0x0f, 0x05, 0x83, 0xff];
/// `jnz +7; add qword [rsi], SECONDS`, without the seconds.
const ADD: [u8; 5] = [0x75, 0x07, 0x48, 0x81, 0x06];
const RET: u8 = 0xc3;
const CLOCK_REALTIME: u8 = 0;
const CLOCK_MONOTONIC: u8 = 1;
const JMP: u8 = 0xe9;
/// Unused bytes at the end of the vDSO.
const SPARE_BYTES: usize = 32;

impl Gateway {
    /// Starts it with a date that is so many seconds ahead. It needs
    /// [`standby`](super::GatewayOptions::standby): it waits for the store's lock until its date is shifted.
    pub fn start_with_date(&mut self, seconds: i64) {
        let path = self.store_file();
        let from = self.log_bytes();
        let is_new = !path.exists();
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let lock = OpenOptions::new().create(true).append(true).open(&path).unwrap();
        lock.lock().unwrap();
        self.spawn();
        eventually("a gateway that stands by", PATIENCE, || {
            let log = self.log_from(from);
            log.contains("standing by").then_some(()).ok_or(log)
        });
        self.shift_date(seconds);
        if is_new {
            std::fs::remove_file(&path).unwrap();
        }
        lock.unlock().unwrap();
        self.await_ready();
    }

    /// From now on its date is so many seconds ahead of the true one.
    pub fn shift_date(&self, seconds: i64) {
        self.shift(CLOCK_REALTIME, seconds);
    }

    /// From now on it takes so many more seconds to have passed. Its threads oversleep their timeouts by as much,
    /// so this is only for a gateway without messages.
    pub fn shift_uptime(&self, seconds: i64) {
        self.shift(CLOCK_MONOTONIC, seconds);
    }

    fn shift(&self, clock: u8, seconds: i64) {
        let process = format!("/proc/{}", self.pid().as_raw_nonzero());
        let memory = OpenOptions::new().read(true).write(true).open(format!("{process}/mem")).unwrap();
        let (base, image) = vdso(&process, &memory);
        let entry = symbol(&image, b"__vdso_clock_gettime\0");
        let spare = image.len() - SPARE_BYTES;
        let code =
            [&CALL[..], &[clock], &ADD, &i32::try_from(seconds).unwrap().to_le_bytes(), &[RET]].concat();
        memory.write_all_at(&code, base + spare as u64).unwrap();
        let jump = [&[JMP][..], &i32::try_from(spare - entry - 5).unwrap().to_le_bytes()].concat();
        memory.write_all_at(&jump, base + entry as u64).unwrap();
    }
}

/// The vDSO's address and bytes.
fn vdso(process: &str, memory: &File) -> (u64, Vec<u8>) {
    let maps = std::fs::read_to_string(format!("{process}/maps")).unwrap();
    let line = maps.lines().find(|line| line.ends_with("[vdso]")).expect("the process has a vDSO");
    let mut bounds = line.split(['-', ' ']).map(|hex| u64::from_str_radix(hex, 16).unwrap());
    let base = bounds.next().unwrap();
    let end = bounds.next().unwrap();
    let mut image = vec![0; usize::try_from(end - base).unwrap()];
    memory.read_exact_at(&mut image, base).unwrap();
    (base, image)
}

/// The value of a dynamic symbol in an ELF64 image.
fn symbol(image: &[u8], name: &[u8]) -> usize {
    const SHT_DYNSYM: usize = 11;
    let number =
        |at: usize, len: usize| image[at..at + len].iter().rev().fold(0, |n, b| n << 8 | usize::from(*b));
    let section = |index: usize| number(0x28, 8) + 64 * index;
    let symbols = (0..number(0x3c, 2)).map(section).find(|at| number(at + 4, 4) == SHT_DYNSYM).unwrap();
    let names = number(section(number(symbols + 40, 4)) + 24, 8);
    let first = number(symbols + 24, 8);
    let size = number(symbols + 32, 8);
    let found =
        (first..first + size).step_by(24).find(|at| image[names + number(*at, 4)..].starts_with(name));
    number(found.expect("the vDSO has the symbol") + 8, 8)
}
