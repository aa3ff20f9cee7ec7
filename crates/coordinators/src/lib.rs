//! The group, transaction and share coordinators, as pure state machines, and the runtime that they share.
//!
//! | Module | Contents |
//! |---|---|
//! | [`group`] | Classic, consumer, share and streams groups, and committed offsets |
//! | [`transaction`] | The state of each transactional ID |
//! | [`share_state`] | The delivery state of records in share groups |
//! | [`runtime`] | Appends a state machine's records, and responds once they are replicated |
//! | [`placement`], [`record`] | The partitioning and record format of the internal topics |
//!
//! This crate reads no clock and does no I/O. The broker's `coordinator` module runs one state machine for
//! each partition of an internal topic that the broker leads.
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests drive the code with real clocks and tasks")
)]

pub mod group;
pub mod placement;
pub mod record;
pub mod runtime;
pub mod share_state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transaction;
