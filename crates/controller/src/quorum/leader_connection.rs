//! Tracks whether this node's connection to the quorum leader has closed. Crashed brokers are normally
//! detected by a closed heartbeat connection. A newly elected controller never had a heartbeat connection
//! from the previous leader, so it uses this signal instead.

/// The state of the connection to the last leader that responded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LeaderConnection {
    #[default]
    None,
    Open(i32),
    Closed(i32),
}

impl LeaderConnection {
    pub(crate) fn on_response(&mut self, node: i32, is_leader: bool) {
        if is_leader {
            *self = Self::Open(node);
        } else if *self == Self::Open(node) || *self == Self::Closed(node) {
            *self = Self::None;
        }
    }

    pub(crate) fn on_disconnect(&mut self, node: i32) {
        if *self == Self::Open(node) {
            *self = Self::Closed(node);
        }
    }

    /// After a timeout, this node closes the connection itself. A later refused connection is then no
    /// evidence that the leader has crashed.
    pub(crate) fn on_timeout(&mut self, node: i32) {
        if *self == Self::Open(node) {
            *self = Self::None;
        }
    }

    /// Returns the leader whose connection has closed and resets the state, so that the signal applies to
    /// only one election.
    pub(crate) fn take_closed(&mut self) -> Option<i32> {
        match std::mem::take(self) {
            Self::Closed(node) => Some(node),
            Self::None | Self::Open(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderConnection;

    fn connected_to(leader: i32) -> LeaderConnection {
        let mut connection = LeaderConnection::default();
        connection.on_response(leader, true);
        connection
    }

    #[test]
    fn a_closed_connection_is_reported_once_after_the_election() {
        let mut connection = connected_to(1);
        connection.on_disconnect(1);
        connection.on_response(2, false);
        assert_eq!([connection.take_closed(), connection.take_closed()], [Some(1), None]);
    }

    #[test]
    fn ignores_a_disconnect_without_an_open_leader_connection() {
        let mut connection = connected_to(1);
        connection.on_disconnect(2);
        connection.on_timeout(1);
        connection.on_disconnect(1);
        assert_eq!(connection.take_closed(), None);
    }

    #[test]
    fn a_response_from_the_previous_leader_clears_the_closed_state() {
        let mut connection = connected_to(1);
        connection.on_disconnect(1);
        connection.on_response(1, false);
        assert_eq!(connection.take_closed(), None);
    }
}
