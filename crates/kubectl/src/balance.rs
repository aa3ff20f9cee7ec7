//! `kubectl ottla balance`.

use anyhow::Context as _;
use ottla_api::balance::BalanceStatus;

use super::cluster::Cluster;
use super::terminal::{print_line, table};

pub fn show(cluster: &Cluster) -> anyhow::Result<()> {
    let status = cluster.status.balance.as_ref().with_context(|| {
        let name = &cluster.metadata.name;
        format!("KafkaCluster {name} has no proposal; set spec.reassignment.balance.mode to propose")
    })?;
    print_line(render(status));
    Ok(())
}

fn size(bytes: i64) -> String {
    let (unit, shift) = [("TiB", 40), ("GiB", 30), ("MiB", 20)]
        .into_iter()
        .find(|unit| bytes >> unit.1 > 0)
        .unwrap_or(("KiB", 10));
    format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64)
}

fn render(status: &BalanceStatus) -> String {
    let mut sections = vec![format!("{}: {}", status.state, status.message)];

    let rows = status.brokers.iter().map(|broker| {
        let disk = |bytes: i64| {
            format!("{} ({:.0}%)", size(bytes), 100.0 * bytes as f64 / broker.capacity_bytes.max(1) as f64)
        };
        let rate = |bytes| format!("{}/s", size(bytes));
        [
            broker.id.to_string(),
            rate(broker.traffic),
            rate(broker.traffic_after),
            disk(broker.disk_bytes),
            disk(broker.disk_bytes_after),
        ]
    });
    if !status.brokers.is_empty() {
        sections.push(table(["BROKER", "TRAFFIC", "TRAFFIC AFTER", "DISK", "DISK AFTER"], rows));
    }

    if !status.steps.is_empty() {
        let total = status.leader_changes.saturating_add(status.replica_moves);
        let more = usize::try_from(total).unwrap_or_default().saturating_sub(status.steps.len());
        let more = (more > 0).then(|| format!("and {more} more"));
        sections.push(Vec::from_iter(status.steps.iter().cloned().chain(more)).join("\n"));
    }
    if status.state == "Proposed" {
        sections.push("To apply it, set spec.reassignment.balance.mode to auto.".to_owned());
    }

    sections.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_shows_the_load_before_and_after() {
        let status = serde_json::json!({
            "state": "Proposed", "message": "steps remain", "leaderChanges": 2, "replicaMoves": 1, "steps": ["one"],
            "brokers": [{"id": 0, "traffic": 3 << 19, "trafficAfter": 512, "diskBytes": 1 << 30,
                "diskBytesAfter": 1 << 29, "capacityBytes": 1_u64 << 32}],
        });
        let expected = "Proposed: steps remain\n\n\
            BROKER   TRAFFIC     TRAFFIC AFTER   DISK            DISK AFTER\n\
            0        1.5 MiB/s   0.5 KiB/s       1.0 GiB (25%)   512.0 MiB (12%)\n\n\
            one\nand 2 more\n\nTo apply it, set spec.reassignment.balance.mode to auto.";
        assert_eq!(render(&serde_json::from_value(status).unwrap()), expected);
    }
}
