//! The terminal: keys, size, drawing, and leaving it as it was.
//!
//! Plain ANSI sequences. Keys come one by one, Ctrl-C among them; SIGTERM and SIGHUP end the program in order
//! too.

use std::io::{self, IsTerminal, Read, Write, stdin, stdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::signal::unix::{SignalKind, signal};

/// Switches to the alternate screen, turns line wrapping off, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?7l\x1b[?25l";
/// Undoes [`ENTER`].
const LEAVE: &str = "\x1b[?25h\x1b[?7h\x1b[?1049l";
/// Tenths of a second that a read waits for a key.
const READ_TENTHS: u8 = 1;
/// Columns and lines of a terminal that does not report its size.
const SIZE: (usize, usize) = (80, 24);

/// A key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Char(char),
    Enter,
    /// Backspace.
    Back,
    Escape,
    Up,
    Down,
    /// Ctrl-C.
    Stop,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LineStyle {
    #[default]
    Plain,
    /// For headings.
    Bold,
    /// For the selected row.
    Reverse,
}

/// A line of the screen. Its text holds no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScreenLine {
    pub text: String,
    pub style: LineStyle,
}

/// Whether standard input and output are both terminals.
pub(crate) fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal()
}

/// The terminal while it shows the screen. Dropping it brings back what was there.
pub(crate) struct Terminal {
    before: Termios,
    is_stopped: Arc<AtomicBool>,
}

impl Terminal {
    /// Switches the terminal to raw mode and to the alternate screen.
    ///
    /// # Errors
    /// When the terminal's modes cannot be read or set.
    pub(crate) fn open() -> io::Result<Self> {
        let is_stopped = await_signals();
        let before = tcgetattr(stdin())?;
        let mut modes = before.clone();
        let line_by_line = LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG | LocalModes::IEXTEN;
        modes.local_modes.remove(line_by_line);
        modes.special_codes[SpecialCodeIndex::VMIN] = 0;
        modes.special_codes[SpecialCodeIndex::VTIME] = READ_TENTHS;
        tcsetattr(stdin(), OptionalActions::Flush, &modes)?;
        let terminal = Self { before, is_stopped };
        write(ENTER)?;
        Ok(terminal)
    }

    /// Columns and lines.
    pub(crate) fn size(&self) -> (usize, usize) {
        let size = tcgetwinsize(stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
        size.map_or(SIZE, |size| (size.ws_col.into(), size.ws_row.into()))
    }

    /// Replaces what is on the screen.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub(crate) fn draw(&self, lines: &[ScreenLine]) -> io::Result<()> {
        write(&screen(lines))
    }

    /// Waits up to `wait` for input, and returns the pressed keys as soon as there are any.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub(crate) fn keys(&self, wait: Duration) -> io::Result<Vec<Key>> {
        let until = Instant::now() + wait;
        let mut bytes = [0; 64];
        while Instant::now() < until && !self.is_stopped() {
            let began = Instant::now();
            match stdin().lock().read(&mut bytes) {
                Ok(0) if began.elapsed() < Duration::from_millis(20) => {
                    // Sleep if the read did not block, to avoid spinning: the terminal has hung up, so the next
                    // draw fails.
                    std::thread::sleep(Duration::from_millis(100));
                }
                Ok(0) => {}
                Ok(count) => return Ok(keys(&bytes[..count])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Vec::new())
    }

    /// Whether a signal has asked this process to end.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Restore the screen and the modes, ignoring errors: they mean that the terminal has hung up.
        let _gone = write(LEAVE);
        let _gone = tcsetattr(stdin(), OptionalActions::Drain, &self.before);
    }
}

/// The ANSI text that redraws the screen. Each line is erased before it is written, not after: at the end of
/// a full-width line the cursor is still on the last character, which would be erased too.
pub fn screen(lines: &[ScreenLine]) -> String {
    let last = lines.len().saturating_sub(1);
    let erased = |at: usize| if at == last { "\x1b[J" } else { "\x1b[K" };
    let drawn = lines.iter().enumerate().map(|(at, line)| erased(at).to_owned() + &drawn(line));
    format!("\x1b[H{}", drawn.collect::<Vec<_>>().join("\r\n"))
}

fn drawn(line: &ScreenLine) -> String {
    let text = &line.text;
    match line.style {
        LineStyle::Plain => text.clone(),
        LineStyle::Bold => format!("\x1b[1m{text}\x1b[0m"),
        LineStyle::Reverse => format!("\x1b[7m{text}\x1b[0m"),
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Returns a flag that a thread sets at SIGTERM, SIGHUP or SIGINT.
fn await_signals() -> Arc<AtomicBool> {
    let is_stopped = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_stopped);
    // Wait for the signals on a thread. If it cannot be spawned, they end the process in the default way.
    let _no_thread = std::thread::Builder::new().name("signals".into()).spawn(move || {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            let kinds = [SignalKind::terminate(), SignalKind::hangup(), SignalKind::interrupt()];
            let [Ok(mut terminate), Ok(mut hangup), Ok(mut interrupt)] = kinds.map(signal) else { return };
            tokio::select! {
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
                _ = interrupt.recv() => {}
            }
            flag.store(true, Ordering::Relaxed);
        });
    });
    is_stopped
}

/// Decodes keys. Unused escape sequences are ignored.
pub fn keys(bytes: &[u8]) -> Vec<Key> {
    let text = String::from_utf8_lossy(bytes);
    let mut rest = text.chars().peekable();
    let mut found = Vec::new();
    while let Some(c) = rest.next() {
        match c {
            '\x03' => found.push(Key::Stop),
            '\r' | '\n' => found.push(Key::Enter),
            '\x7f' | '\x08' => found.push(Key::Back),
            '\x1b' if matches!(rest.peek(), Some('[' | 'O')) => {
                rest.next();
                match rest.by_ref().find(|c| c.is_ascii_alphabetic() || *c == '~') {
                    Some('A') => found.push(Key::Up),
                    Some('B') => found.push(Key::Down),
                    _ => {}
                }
            }
            '\x1b' => found.push(Key::Escape),
            c if !c.is_control() => found.push(Key::Char(c)),
            _ => {}
        }
    }
    found
}
