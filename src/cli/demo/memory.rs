//! The memory of the demo's gateway, as Linux reports it in `/proc/PID/status`.

/// The most memory that a broker had in all its runs; 0 if unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeakMemory {
    /// Heap and stacks. Linux keeps no peak of these, so this is the largest sample.
    pub allocated_bytes: u64,
    /// The resident set, which also counts the pages of the program's file.
    pub rss_bytes: u64,
}

impl PeakMemory {
    /// Takes a sample from the text of a process's `status`.
    pub(crate) fn sample(&mut self, status: &str) {
        self.allocated_bytes = self.allocated_bytes.max(bytes(status, "RssAnon:").unwrap_or(0));
        self.rss_bytes = self.rss_bytes.max(bytes(status, "VmHWM:").unwrap_or(0));
    }
}

fn bytes(status: &str, field: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_peak_outlasts_a_restart_and_a_process_that_has_ended() {
        let mut peak = PeakMemory::default();
        peak.sample("VmHWM:\t   20 kB\nVmRSS:\t   18 kB\nRssAnon:\t    3 kB\n");
        peak.sample("VmHWM:\t   15 kB\nVmRSS:\t   15 kB\nRssAnon:\t    4 kB\n");
        peak.sample("State:\tZ (zombie)\n");
        assert_eq!(peak, PeakMemory { allocated_bytes: 4 << 10, rss_bytes: 20 << 10 });
    }
}
