//! The replicas that may take a leader's place.

use super::*;

#[test]
fn eligible_leader_replicas_are_electable() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);

    fixture.change(PartitionChangeRecord {
        replicas: Some(vec![NODE, 2, 3, 4]),
        isr: Some(vec![NODE, 2]),
        eligible_leader_replicas: Some(vec![3]),
        ..Default::default()
    });

    assert_eq!(partition.leader_candidates(), [2]);
    assert_eq!(partition.electable_replicas(), [2, 3]);
}
