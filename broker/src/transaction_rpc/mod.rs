//! Inter-broker requests for transactions (KIP-98, KIP-890).
//!
//! - [`Verifier`]: a partition leader checks with the coordinator before it accepts a transaction's first
//!   batch.
//! - [`MarkerSender`]: a coordinator sends a transaction's markers to the partition leaders.
//! - [`MarkerFence`]: a leader rejects a marker that arrives after its own retry.
//! - [`LeadershipCheck`]: a coordinator confirms its leadership with its replicas before it answers a read.
//!
//! A request to the same broker goes directly to its handler. A request is abandoned when the metadata names
//! another leader, unless it is a marker that could do harm by arriving late.

mod leadership_check;
mod marker_fence;
#[cfg(test)]
mod marker_simulation;
mod markers;
#[cfg(test)]
mod tests;
mod verifier;

pub use leadership_check::LeadershipCheck;
pub use marker_fence::{MalformedTokens, MarkerFence, MarkerToken};
pub use markers::{Fenced, MarkerSender};
pub use verifier::Verifier;

use std::collections::HashMap;

use ottla_wire::Str;

/// Groups partitions by topic, in order of first appearance.
fn by_topic(partitions: &[(Str, i32)]) -> Vec<(Str, Vec<i32>)> {
    let mut positions = HashMap::new();
    let mut topics: Vec<(Str, Vec<i32>)> = Vec::new();
    for (topic, index) in partitions {
        let position = *positions.entry(topic).or_insert(topics.len());
        match topics.get_mut(position) {
            Some((_, indexes)) => indexes.push(*index),
            None => topics.push((topic.clone(), vec![*index])),
        }
    }
    topics
}
