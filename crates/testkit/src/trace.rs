//! Records the events of a run as a digest, and optionally prints them.

/// A digest of all recorded events. If two runs of one seed differ in it, the simulation is not
/// deterministic.
#[derive(Debug)]
pub struct Trace {
    digest: u64,
    print_events: bool,
}

impl Trace {
    /// Creates an empty trace. If `print_events` is set, each event is also written to standard output.
    #[must_use]
    pub fn new(print_events: bool) -> Self {
        Self { digest: 0xcbf2_9ce4_8422_2325, print_events }
    }

    /// Records an event. `line` is called only if the trace is printed.
    pub fn record(&mut self, at: i64, numbers: &[i64], line: impl FnOnce() -> String) {
        self.mix(at);
        for number in numbers.iter() {
            self.mix(*number);
        }
        if self.print_events {
            println!("{at:>7} {}", line());
        }
    }

    fn mix(&mut self, number: i64) {
        self.digest = (self.digest ^ number.cast_unsigned()).wrapping_mul(0x0000_0100_0000_01b3);
        self.digest ^= self.digest >> 29;
    }

    /// The digest of all events so far.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Whether lines are printed.
    #[must_use]
    pub fn is_printed(&self) -> bool {
        self.print_events
    }
}
