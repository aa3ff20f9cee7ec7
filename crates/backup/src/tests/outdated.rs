//! A backup is outdated once a cluster that was restored from it has a restore point of its own.

use super::*;
use crate::restore::ClusterRestore;
use crate::state::{self, PlanId, StateEntry};

#[test]
fn a_partial_point_of_a_restored_cluster_needs_consent_which_yields_a_warning() {
    let mut source = BackupFixture::new(1, settings());
    source.append_and_create_point("old");
    let location = &source.repository.location;
    let choose = |allows_outdated| {
        let request = ClusterRestore { source: Some("source".to_owned()), point: NEWEST, allows_outdated };
        block_on(request.choose(location, "next")).map(|(_, chosen)| chosen.warnings)
    };

    let repository = location.repository("restored");
    block_on(repository.register(Some("source".to_owned()))).unwrap();
    assert_eq!(choose(false), Ok(Vec::new()));

    let cluster = FakeCluster::new(repository.clone(), 1);
    let plan = PlanId { source: "source".to_owned(), nonce: 1 };
    cluster.state.lock().apply(&StateEntry::set(state::CLUSTER, state::PLAN, &plan).record());
    cluster.state.lock().log(0).append("new");
    cluster.state.lock().log(0).fails_reads = true;
    let point =
        block_on(BackupCoordinator::new(repository, settings()).create_restore_point(&cluster)).unwrap();
    assert!(point.problem.is_some());

    assert_fails(choose(false), &["cluster restored was restored", "only partial points", "allow.outdated"]);
    assert!(choose(true).unwrap()[0].contains("Its new records are not restored"));
}
