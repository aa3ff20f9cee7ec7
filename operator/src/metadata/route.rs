//! Selects the controller to fetch metadata from, and the backoff. Uses the leader if it is known, and
//! otherwise tries the controllers round-robin.

use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The state of the controller selection.
#[derive(Debug, Default)]
pub struct ControllerSelector {
    leader: Option<String>,
    index: usize,
    /// Consecutive requests that failed or were redirected.
    failures: u32,
}

impl ControllerSelector {
    /// The address for the next request. `None` if there are no controllers.
    pub fn next<'a>(&'a self, controllers: &'a [String]) -> Option<&'a str> {
        let round_robin = || controllers.get(self.index.checked_rem(controllers.len())?);
        self.leader.as_ref().or_else(round_robin).map(String::as_str)
    }

    /// Records that the selected controller responded as the leader.
    pub fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Records a redirect to `leader`, and returns the delay. It is zero unless the redirects keep repeating.
    pub fn redirected(&mut self, leader: String) -> Duration {
        self.leader = Some(leader);
        self.failures = self.failures.saturating_add(1);
        if self.failures > 2 { self.backoff() } else { Duration::ZERO }
    }

    /// Records a missing or unusable response, and returns the delay before trying the next controller.
    pub fn failed(&mut self) -> Duration {
        // A controller that redirected to an unreachable leader would do so again, so skip it too.
        let leader_had_responded = self.leader.take().is_some() && self.failures == 0;
        if !leader_had_responded {
            self.index = self.index.wrapping_add(1);
        }
        self.failures = self.failures.saturating_add(1);
        self.backoff()
    }

    fn backoff(&self) -> Duration {
        INITIAL_BACKOFF.saturating_mul(1 << self.failures.saturating_sub(1).min(16)).min(MAX_BACKOFF)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn controllers() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    #[test]
    fn tries_controllers_round_robin_with_backoff() {
        let mut selector = ControllerSelector::default();
        let mut targets = Vec::new();
        let delays: Vec<_> = (0..9)
            .map(|_| {
                targets.push(selector.next(&controllers()).unwrap().to_owned());
                selector.failed()
            })
            .collect();

        assert_eq!(targets[..4], ["a", "b", "c", "a"]);
        assert!(delays.is_sorted());
        assert_eq!((delays[0], delays[8]), (INITIAL_BACKOFF, MAX_BACKOFF));
        assert_eq!(selector.next(&[]), None);
    }

    #[test]
    fn follows_a_redirect_immediately_and_drops_a_failed_leader() {
        let mut selector = ControllerSelector::default();
        assert_eq!(selector.redirected("c".to_owned()), Duration::ZERO);
        assert_eq!(selector.next(&controllers()), Some("c"));

        selector.succeeded();
        assert_eq!(selector.failed(), INITIAL_BACKOFF);
        assert_eq!(selector.next(&controllers()), Some("a"));
    }

    #[test]
    fn tries_another_controller_after_a_redirect_to_an_unreachable_leader() {
        let mut selector = ControllerSelector::default();
        for expected in ["b", "c", "a"] {
            selector.redirected("unreachable".to_owned());
            selector.failed();
            assert_eq!(selector.next(&controllers()), Some(expected));
        }
    }

    #[test]
    fn backs_off_in_a_redirect_loop() {
        let mut selector = ControllerSelector::default();
        let delays: Vec<_> = (0..5).map(|_| selector.redirected("b".to_owned())).collect();
        assert!(delays[2] > Duration::ZERO && delays.is_sorted());
    }
}
