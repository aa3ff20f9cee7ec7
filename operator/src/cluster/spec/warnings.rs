//! Warnings about valid but inadvisable controller counts.

use super::Node;

/// With more voters, the extra acknowledgments for each metadata change cost more than the added fault
/// tolerance is worth.
const MANY_VOTERS: usize = 7;

/// The warnings for a cluster with these nodes. Each starts with the spec field.
pub fn of(nodes: &[Node]) -> Vec<String> {
    let brokers = nodes.iter().filter(|n| n.is_broker()).count();
    let voters = nodes.iter().filter(|n| n.is_controller()).count();
    let tolerated = voters.saturating_sub(1) / 2;

    let mut warnings = Vec::new();
    if voters == 1 && brokers > 1 {
        warnings.push(
            "spec.nodePools: the cluster has several brokers but only one controller; while it is down, \
             metadata cannot change and leaders cannot fail over; use 3 controllers to tolerate one failure"
                .to_owned(),
        );
    }
    if voters % 2 == 0 && voters > 0 {
        warnings.push(format!(
            "spec.nodePools: {voters} controllers tolerate {tolerated} failure(s), the same as {} \
             controller(s); use an odd number",
            voters - 1
        ));
    }
    if voters < 3
        && nodes.len() > 1
        && nodes.iter().any(|node| node.is_controller() && node.ephemeral.is_some())
    {
        warnings.push(
            "spec.nodePools: with fewer than 3 ephemeral controllers, replacing one controller pod permanently \
             stops the cluster; use 3 controllers"
                .to_owned(),
        );
    }
    if voters > MANY_VOTERS {
        warnings.push(format!(
            "spec.nodePools: with {voters} controllers, every metadata change waits for {} of them; use 3 \
             or 5",
            voters / 2 + 1
        ));
    }

    warnings
}
