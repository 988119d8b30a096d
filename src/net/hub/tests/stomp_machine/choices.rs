//! Decisions, by chance or by a fuzzer.

use tidegate_model::Random;

/// Where decisions come from.
#[derive(Debug)]
pub(super) enum Choices {
    Random(Random),
    /// A fuzzer's input, from the end; nothing but zeros behind it.
    Input(Vec<u8>),
}

impl Choices {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        match self {
            Self::Input(bytes) => {
                let low = u64::from(bytes.pop().unwrap_or(0));
                let high = if end > 256 { u64::from(bytes.pop().unwrap_or(0)) } else { 0 };
                (high << 8 | low) % end
            }
            Self::Random(random) => random.below(end),
        }
    }

    pub(super) fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }

    pub(super) fn one_in(&mut self, calls: u64) -> bool {
        self.below(calls) == 1
    }

    #[cfg(feature = "fuzzing")]
    pub(super) fn is_over(&self) -> bool {
        matches!(self, Self::Input(bytes) if bytes.is_empty())
    }
}
