//! The simulated clocks of a node.

/// The wall clock time at the start of a simulation, in ms since the Unix epoch.
const START_TIME_MS: i64 = 1_700_000_000_000;

/// The clocks of one node. Both drift, and the wall clock can also jump.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeClock {
    /// The drift in ms per second. A negative value makes the clocks slow.
    pub drift: i64,
    /// The offset of the wall clock, in ms.
    pub wall_offset: i64,
}

impl NodeClock {
    /// The node's monotonic time at simulation time `now`, both in ms.
    #[must_use]
    pub fn monotonic(&self, now: i64) -> i64 {
        now + now * self.drift / 1000
    }

    /// Converts the node's monotonic time to simulation time, rounding up.
    #[must_use]
    pub fn simulation_time(&self, deadline: i64) -> i64 {
        if deadline >= i64::MAX / 2000 {
            return i64::MAX;
        }

        let mut at = deadline * 1000 / (1000 + self.drift);
        while self.monotonic(at) < deadline {
            at += 1;
        }
        at
    }

    /// The node's wall clock time at simulation time `now`, in ms since the Unix epoch.
    #[must_use]
    pub fn wall(&self, now: i64) -> i64 {
        START_TIME_MS + self.monotonic(now) + self.wall_offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_a_deadline_to_simulation_time_rounding_up() {
        for drift in [-50, -1, 0, 3, 50] {
            let clock = NodeClock { drift, wall_offset: 0 };
            for deadline in 0..3_000 {
                let at = clock.simulation_time(deadline);
                assert!(clock.monotonic(at) >= deadline, "{drift} {deadline}");
                assert!(at == 0 || clock.monotonic(at - 1) <= deadline, "{drift} {deadline}");
            }
        }
    }
}
