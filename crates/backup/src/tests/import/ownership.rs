//! A backup has one writer at a time.

use super::*;

fn step(import: &ImportFixture, agent: &mut ImportAgent) -> &'static str {
    match block_on(agent.create_point(&import.source)) {
        Ok(ImportStep::Published(_)) => "published",
        Ok(ImportStep::AwaitingLease) => "waits",
        Ok(ImportStep::Fenced) => "fenced",
        Err(_) => "failed",
    }
}

#[test]
fn a_second_agent_is_fenced_while_the_first_one_runs() {
    let mut import = ImportFixture::new();
    import.complete_point();

    let mut second = import.new_agent();
    assert_eq!(step(&import, &mut second), "waits");
    import.complete_point();
    assert_eq!(step(&import, &mut second), "fenced");
    import.complete_point();
}

#[test]
fn an_agent_that_was_paused_beyond_its_lease_is_fenced() {
    let mut import = ImportFixture::new();
    import.write("a=1");
    import.complete_point();

    import.cluster().elapsed_ms += 5 * INTERVAL_MS;
    import.write("b=1");
    assert_eq!(step(&import, &mut import.new_agent()), "published");

    import.write("c=1");
    assert!(import.try_step().is_err());
    assert!(matches!(import.try_step(), Ok(ImportStep::Fenced)));
    assert_eq!(import.restored(), "0:a=1 1:b=1");
}

#[test]
fn a_successor_resumes_at_once_after_a_graceful_stop() {
    let mut import = ImportFixture::new();
    import.write("a=1");
    import.complete_point();

    let successor = import.new_agent();
    block_on(std::mem::replace(&mut import.agent, successor).release()).unwrap();
    import.cluster().fetched_bytes = 0;
    assert!(matches!(import.try_step(), Ok(ImportStep::Published(_))));
    assert_eq!(import.cluster().fetched_bytes, 0);
}

#[test]
fn the_lease_of_an_agent_whose_clock_was_ahead_ends() {
    let mut import = ImportFixture::new();
    import.cluster().elapsed_ms = 86_400_000;
    import.complete_point();

    import.cluster().elapsed_ms = 0;
    import.agent = import.new_agent();
    import.complete_point();
    assert!(import.cluster().elapsed_ms < 10 * INTERVAL_MS);
}

#[test]
fn an_agent_and_the_brokers_do_not_take_over_each_others_backup() {
    let mut backup = BackupFixture::new(1, settings());
    backup.create_point();
    let mut agent = ImportAgent::new(backup.repository.clone(), import_settings(), 1);
    assert_fails(block_on(agent.create_point(&ModelSource::default())), &["back up to memory themselves"]);

    let mut import = ImportFixture::new();
    import.complete_point();
    backup.coordinator = BackupCoordinator::new(import.repository.clone(), settings());
    assert!(matches!(backup.try_create_point(), Err(BackupError::Fenced(_))));
}

#[test]
fn the_import_continues_after_a_lost_point() {
    let mut import = ImportFixture::new();
    for records in ["a=1", "b=1", "c=1", "d=1"] {
        import.write(records);
        import.complete_point();
    }
    import.keys("/catalogs/").iter().skip(1).for_each(|key| import.store.remove(key));
    import.store.remove(&import.keys("/points/")[1]);

    import.agent = import.new_agent();
    import.complete_point();
    assert_eq!(import.restored(), "0:a=1 1:b=1 2:c=1 3:d=1");
}
