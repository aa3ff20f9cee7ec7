use proptest::prelude::*;

use super::*;

fn member(process: usize, previous: Tasks) -> Candidate {
    let process = process.to_string().into();
    let previous = Arc::new(previous);
    Candidate { process, rack: Vec::new(), previous, progress: Arc::default() }
}

fn tasks(sizes: &[i32], standbys: usize) -> Vec<(TaskId, usize)> {
    let of = |(id, size): (usize, &i32)| (0..*size).map(move |at| ((id.to_string().into(), at), standbys));
    sizes.iter().enumerate().flat_map(of).collect()
}

fn active(target: &Tasks) -> BTreeSet<&TaskId> {
    target.iter().filter(|task| task.role == Role::Active).map(|task| &task.id).collect()
}

proptest! {
    #[test]
    fn tasks_are_spread_evenly_and_move_only_to_a_newcomer(
        processes in prop::collection::vec(0..5_usize, 1..9),
        sizes in prop::collection::vec(1..9_i32, 1..4),
        standbys in 0..3_usize,
    ) {
        let tasks = tasks(&sizes, standbys);
        let mut members: Vec<_> = processes.iter().map(|it| member(*it, Tasks::new())).collect();
        let first = assign(&members, &tasks);
        members = processes.iter().zip(&first).map(|(it, had)| member(*it, had.clone())).collect();
        members.push(member(9, Tasks::new()));
        let second = assign(&members, &tasks);

        let loads: Vec<_> = second.iter().map(|target| active(target).len()).collect();
        prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
        for (before, after) in first.iter().zip(&second) {
            prop_assert!(active(after).is_subset(&active(before)));
        }
        let all: BTreeSet<_> = members.iter().map(|it| &it.process).collect();
        for (id, _) in &tasks {
            let held = || members.iter().zip(&second).flat_map(|(it, target)| {
                target.iter().filter(|task| task.id == *id).map(move |task| (&it.process, task.role))
            });
            let apart: BTreeSet<_> = held().map(|(process, _)| process).collect();
            prop_assert_eq!(held().filter(|(_, role)| *role == Role::Active).count(), 1);
            prop_assert_eq!([held().count(), apart.len()], [all.len().min(standbys + 1); 2]);
        }
    }
}

#[test]
fn a_task_without_a_holder_goes_where_its_state_is() {
    let id: TaskId = ("0".into(), 0);
    let has = |offset| Arc::new(Progress { offsets: [(id.clone(), offset)].into(), ..Progress::default() });
    let mut members: Vec<_> = (0..3).map(|process| member(process, Tasks::new())).collect();
    (members[1].progress, members[2].progress) = (has(5), has(9));
    assert_eq!(active(&assign(&members, &tasks(&[1], 0))[2]).len(), 1);
    members[1].previous = Arc::new([Task { id, role: Role::Standby }].into());
    assert_eq!(active(&assign(&members, &tasks(&[1], 0))[1]).len(), 1);
}

#[test]
fn a_standby_goes_to_another_rack() {
    let in_zone =
        |process, zone: &str| Candidate { rack: vec![Some(zone.into())], ..member(process, Tasks::new()) };
    let targets = assign(&[in_zone(0, "a"), in_zone(1, "a"), in_zone(2, "b")], &tasks(&[1], 1));
    assert_eq!(Vec::from_iter(targets.iter().map(Tasks::len)), [1, 0, 1]);
}
