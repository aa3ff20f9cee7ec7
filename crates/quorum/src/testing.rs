//! Fault injection that lets the simulation prove that it detects violations of Raft's invariants.

/// An invariant that tests can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftInvariant {
    /// A vote is persisted before it takes effect.
    PersistVotes,
    /// Only flushed records count toward a majority.
    CountFlushed,
    /// A follower truncates the records that the leader lacks.
    Truncate,
    /// A record is committed only once a majority has it.
    RequireMajority,
    /// Every election bumps the epoch, so that an epoch has at most one leader.
    NewEpoch,
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static DISABLED_INVARIANT: std::cell::Cell<Option<RaftInvariant>> = const { std::cell::Cell::new(None) };
}

/// Always true outside of tests.
#[cfg_attr(not(any(test, feature = "testing")), expect(unused_variables, reason = "only used in tests"))]
pub(crate) fn is_enforced(invariant: RaftInvariant) -> bool {
    #[cfg(any(test, feature = "testing"))]
    {
        DISABLED_INVARIANT.get() != Some(invariant)
    }
    #[cfg(not(any(test, feature = "testing")))]
    {
        true
    }
}

/// Runs `f` with the invariant disabled on this thread.
#[cfg(any(test, feature = "testing"))]
pub fn with_disabled<T>(invariant: RaftInvariant, f: impl FnOnce() -> T) -> T {
    struct Restore;
    impl Drop for Restore {
        fn drop(&mut self) {
            DISABLED_INVARIANT.set(None);
        }
    }

    DISABLED_INVARIANT.set(Some(invariant));
    let _restore = Restore;
    f()
}

/// The next admin request needed to make `replica`, at `endpoint`, a voter. Returns `None` if it already is
/// one. If the node is a voter with a different directory ID, that voter is removed first.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub fn next_voter_change(
    voters: &[crate::Voter],
    replica: crate::ReplicaKey,
    endpoint: crate::voters::VoterEndpoint,
) -> Option<crate::QuorumRequest> {
    use ottla_wire::messages::{
        AddRaftVoterRequest, RemoveRaftVoterRequest, add_raft_voter_request::Listener,
    };
    let Some(old) = voters.iter().find(|voter| voter.id == replica.id) else {
        let name = endpoint.name;
        let host = endpoint.host;
        let port = endpoint.port;
        return Some(crate::QuorumRequest::AddRaftVoter(AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: 1000,
            voter_id: replica.id,
            voter_directory_id: replica.directory_id,
            listeners: vec![Listener { name, host, port, ..Default::default() }],
            ack_when_committed: true,
            ..Default::default()
        }));
    };

    (old.directory_id != replica.directory_id).then(|| {
        crate::QuorumRequest::RemoveRaftVoter(RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: old.id,
            voter_directory_id: old.directory_id,
            ..Default::default()
        })
    })
}
