use std::path::Path;

use ottla_common::random_uuid;
use ottla_log::TimestampMs;
use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::{Disk, StdDisk};
use ottla_quorum::bootstrap;
use tempfile::TempDir;

use super::directories::{Directories, StorageError};
use super::format::{self, FormatError, FormatOptions, InitialQuorum, run};
use crate::config::{Config, Sources};
use crate::storage::FormatArgs;

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qk";
const NOW: TimestampMs = TimestampMs(1_795_230_374_876);

/// Two log directories, the metadata log in the second.
fn node_config(root: &Path, changes: &[(&str, &str)]) -> Config {
    let dirs = format!("{},{}", root.join("a").display(), root.join("b").display());
    let metadata = root.join("b").display().to_string();
    let mut overrides = vec![("log.dirs", dirs.as_str()), ("metadata.log.dir", &metadata), ("node.id", "3")];
    overrides.extend_from_slice(changes);
    Config::from_overrides(&overrides).unwrap()
}

fn default_options(config: &Config) -> FormatOptions<'_> {
    FormatOptions {
        config,
        cluster_id: CLUSTER.into(),
        controllers: InitialQuorum::Standalone,
        release: None,
        features: Vec::new(),
        users: Vec::new(),
        ignore_formatted: false,
    }
}

fn meta(dir: &Path) -> MetaProperties {
    MetaProperties::read(&StdDisk, dir).unwrap().expect("formatted")
}

fn format_args(root: &Path, properties: &str) -> FormatArgs {
    let config = root.join("server.properties");
    std::fs::write(&config, format!("{properties}log.dirs={}\n", root.join("a").display())).unwrap();
    FormatArgs {
        cluster_id: CLUSTER.into(),
        config,
        add_scram: Vec::new(),
        ignore_formatted: false,
        release_version: None,
        features: Vec::new(),
        standalone: false,
        no_initial_controllers: false,
        initial_controllers: None,
    }
}

fn load(args: &FormatArgs) -> Config {
    let sources = Sources { file: Some(args.config.clone()), host_name: "host".into(), ..Sources::default() };
    Config::load(&sources).unwrap().config
}

fn command(args: &FormatArgs, disk: &dyn Disk, now: TimestampMs) -> Result<Vec<String>, FormatError> {
    format::command(args, &load(args), disk, now)
}

const DYNAMIC: &str = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093\n";
const STATIC: &str = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
    controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:9093\n";
const FIRST_SNAPSHOT: &str = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";

#[test]
fn formatting_writes_the_same_files_as_kafka() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);

    let output = run(&default_options(&config), &StdDisk, NOW).unwrap();
    assert_eq!(output.len(), 2, "{output:?}");
    assert!(output[0].ends_with("/a with metadata.version 4.4-IV2"), "{output:?}");

    let a = meta(&root.path().join("a"));
    let b = meta(&root.path().join("b"));
    assert_eq!((a.cluster_id.as_deref(), a.node_id), (Some(CLUSTER), Some(3)));
    assert_eq!((b.cluster_id.as_deref(), b.node_id), (Some(CLUSTER), Some(3)));
    assert_ne!(a.directory_id, b.directory_id);

    for dir in ["a", "b"] {
        let checkpoint =
            bootstrap::read(&StdDisk, &root.path().join(dir)).unwrap().expect("a bootstrap.checkpoint");
        assert_eq!(checkpoint.metadata_version().map(|version| version.level()), Some(33));
        assert_eq!((checkpoint.level("transaction.version"), checkpoint.level("group.version")), (2, 1));
        assert_eq!(
            (
                checkpoint.level("share.version"),
                checkpoint.level("streams.version"),
                checkpoint.records.len()
            ),
            (2, 1, 6)
        );
        assert_eq!(checkpoint.level("eligible.leader.replicas.version"), 1);
    }

    assert!(
        !root.path().join("a").join(FIRST_SNAPSHOT).exists(),
        "only the metadata log directory has the voters"
    );
    assert!(root.path().join("b").join(FIRST_SNAPSHOT).exists());
}

#[test]
fn eligible_leader_replicas_are_enabled_from_release_4_1_unless_turned_off() {
    const ELR: &str = "eligible.leader.replicas.version";
    for (release, chosen, expected) in [("4.0", None, 0), ("4.1", None, 1), ("4.4", Some(0), 0)] {
        let root = TempDir::new().unwrap();
        let args = FormatArgs {
            standalone: true,
            release_version: Some(release.into()),
            features: chosen.map(|level| (ELR.into(), level)).into_iter().collect(),
            ..format_args(root.path(), DYNAMIC)
        };
        command(&args, &StdDisk, NOW).unwrap();

        let checkpoint = bootstrap::read(&StdDisk, &root.path().join("a")).unwrap().unwrap();
        assert_eq!(checkpoint.level(ELR), expected, "{release}");
    }
}

#[test]
fn a_formatted_directory_is_not_formatted_again() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    run(&default_options(&config), &StdDisk, NOW).unwrap();
    let before = meta(&root.path().join("a"));

    assert!(matches!(run(&default_options(&config), &StdDisk, NOW), Err(FormatError::AlreadyFormatted(_))));
    let again = FormatOptions { ignore_formatted: true, ..default_options(&config) };
    assert_eq!(run(&again, &StdDisk, NOW).unwrap(), ["all log directories are already formatted"]);

    let other =
        FormatOptions { ignore_formatted: true, cluster_id: "another".into(), ..default_options(&config) };
    let error = run(&other, &StdDisk, NOW).unwrap_err().to_string();
    assert!(
        error.contains(CLUSTER) && error.contains("another") && error.contains("meta.properties"),
        "{error}"
    );
    assert_eq!(meta(&root.path().join("a")), before);
}

#[test]
fn validates_the_initial_controller_options() {
    let root = TempDir::new().unwrap();
    let run = |properties: &str, change: &dyn Fn(&mut FormatArgs)| {
        let mut args = format_args(root.path(), properties);
        change(&mut args);
        command(&args, &StdDisk, NOW)
            .map(|output| output.join("\n"))
            .unwrap_or_else(|error| error.to_string())
    };

    assert!(run(DYNAMIC, &|_| {}).contains("existing cluster, use --no-initial-controllers. Only for a new"));
    assert!(run(STATIC, &|args| args.standalone = true).contains("omit --standalone"));

    let initial = |list: &'static str| run(DYNAMIC, &|args| args.initial_controllers = Some(list.into()));
    assert!(initial("1@localhost:9093").contains("ID@HOST:PORT:DIRECTORY"));
    assert!(initial(",").contains("the list is empty"));
    assert!(initial(",2@a:1:JEXY6aqzQY-32P5TStzaFg,,").contains("(node 1) is missing from the list"));
    assert!(initial("2@localhost:9093:JEXY6aqzQY-32P5TStzaFg").contains("(node 1) is missing from the list"));
    assert!(
        initial("1@a:1:JEXY6aqzQY-32P5TStzaFg,2@b:1:JEXY6aqzQY-32P5TStzaFg").contains("as another entry")
    );
    assert!(!root.path().join("a").exists(), "nothing is written before everything is checked");

    assert!(initial("1@localhost:9093:JEXY6aqzQY-32P5TStzaFg").contains("formatted"));
    assert_eq!(meta(&root.path().join("a")).directory_id.as_deref(), Some("JEXY6aqzQY-32P5TStzaFg"));
    assert!(root.path().join("a").join(FIRST_SNAPSHOT).exists());
}

const BROKER: &str = "process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://:9092\n\
    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093,other:9093\n";
const THREE_VOTERS: &str =
    "1@a:9093:JEXY6aqzQY-32P5TStzaFg,2@b:9093:CGYqMXzsS5ib6Q_kxO9xJw,3@[::1]:9093:nNT7LmHcSOKrhvlAJG7rRA";

#[test]
fn all_nodes_given_the_initial_controllers_write_the_same_snapshot() {
    let mut snapshots = Vec::new();
    for (properties, id) in
        [(DYNAMIC, 1), (DYNAMIC, 2), (DYNAMIC, 3), (BROKER, 4)].map(|(text, id)| (text.to_owned(), id))
    {
        let root = TempDir::new().unwrap();
        let properties = properties.replace("node.id=1", &format!("node.id={id}"));
        let initial = FormatArgs {
            initial_controllers: Some(THREE_VOTERS.into()),
            features: vec![("eligible.leader.replicas.version".into(), 1), ("kraft.version".into(), 1)],
            ..format_args(root.path(), &properties)
        };
        command(&initial, &StdDisk, NOW).unwrap();

        snapshots.push(std::fs::read(root.path().join("a").join(FIRST_SNAPSHOT)).unwrap());
        let directory_id = meta(&root.path().join("a")).directory_id.expect("an id");
        assert_eq!(
            THREE_VOTERS.contains(&format!("{id}@")),
            THREE_VOTERS.contains(&directory_id),
            "node {id} has {directory_id}"
        );
        let checkpoint =
            bootstrap::read(&StdDisk, &root.path().join("a")).unwrap().expect("a bootstrap.checkpoint");
        assert_eq!((checkpoint.records.len(), checkpoint.level("eligible.leader.replicas.version")), (6, 1));
        assert_eq!(checkpoint.level("transaction.version"), 2);
    }
    assert!(snapshots.windows(2).all(|pair| pair[0] == pair[1]), "identical, given the same timestamp");

    let root = TempDir::new().unwrap();
    let args = FormatArgs {
        initial_controllers: Some(format!("4@d:1:{}", random_uuid().unwrap())),
        ..format_args(root.path(), BROKER)
    };
    assert!(command(&args, &StdDisk, NOW).unwrap_err().to_string().contains("does not include controller"));
}

#[test]
fn static_voters_and_nodes_that_join_get_no_first_snapshot() {
    let three = STATIC.replace("1@localhost:9093", "1@localhost:9093,2@b:9093,3@c:9093");
    for (properties, joins) in
        [(STATIC, false), (&three, false), (DYNAMIC, true), (BROKER, false), (BROKER, true)]
    {
        let root = TempDir::new().unwrap();
        let args = FormatArgs { no_initial_controllers: joins, ..format_args(root.path(), properties) };
        command(&args, &StdDisk, NOW).unwrap();
        assert!(root.path().join("a/bootstrap.checkpoint").exists());
        assert!(!root.path().join("a").join(FIRST_SNAPSHOT).exists());
    }
}

#[test]
fn feature_levels_are_chosen_and_checked() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    let with = |release: Option<&str>, features: &[(&str, i16)], controllers: InitialQuorum| {
        let features = features.iter().map(|(name, level)| ((*name).to_owned(), *level)).collect();
        let options = FormatOptions {
            release: release.map(str::to_owned),
            features,
            controllers,
            ..default_options(&config)
        };
        run(&options, &StdDisk, NOW).map(|_| ()).map_err(|error| error.to_string())
    };
    let standalone = || InitialQuorum::Standalone;

    for (release, features, expected) in [
        (Some("4.5"), &[][..], "unknown release 4.5: supported versions are 3.3-IV3 to 4.4-IV2"),
        (None, &[("metadata.version", 34)], "metadata.version"),
        (None, &[("share.version", 3)], "feature share.version is finalized at level 3"),
        (None, &[("no.such.feature", 1)], "no.such.feature"),
        (None, &[("kraft.version", 0)], "kraft.version=0 requires controller.quorum.voters"),
        (Some("4.2"), &[("metadata.version", 29)], "mutually exclusive"),
        (
            Some("4.0-IV0"),
            &[("eligible.leader.replicas.version", 1)],
            "eligible.leader.replicas.version=1 needs metadata.version=23 (4.0-IV1) or higher, not metadata.version=22 (4.0-IV0)",
        ),
        (
            None,
            &[("eligible.leader.replicas.version", 1), ("metadata.version", 20)],
            "not metadata.version=20 (3.8-IV0)",
        ),
    ] {
        let error = with(release, features, standalone()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    assert!(
        with(None, &[("kraft.version", 1)], InitialQuorum::Static).unwrap_err().contains("omit the feature")
    );
    assert!(!root.path().join("a").exists());

    with(Some("4.2-IV0"), &[("kraft.version", 1), ("transaction.version", 0)], standalone()).unwrap();
    let checkpoint =
        bootstrap::read(&StdDisk, &root.path().join("a")).unwrap().expect("a bootstrap.checkpoint");
    assert_eq!(checkpoint.metadata_version().map(|version| version.level()), Some(28));
    assert_eq!(checkpoint.level("transaction.version"), 0);
}

#[test]
fn rejects_invalid_cluster_ids() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    for bad in ["", "a b", "a\n", "ä", &"x".repeat(129)] {
        let result =
            run(&FormatOptions { cluster_id: bad.into(), ..default_options(&config) }, &StdDisk, NOW);
        assert!(matches!(result, Err(FormatError::ClusterId(_))), "{bad:?}");
    }
}

#[test]
fn formats_automatically_only_if_process_roles_is_unset() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    let opened = Directories::open(&config, &StdDisk, NOW).unwrap();
    assert_eq!(opened.all.len(), 2);
    assert_eq!(meta(&root.path().join("b")).directory_id, Some(opened.metadata_id.to_string()));

    let cluster_id = opened.cluster_id.clone();
    drop(opened);
    assert_eq!(Directories::open(&config, &StdDisk, NOW).unwrap().cluster_id, cluster_id);

    let other = TempDir::new().unwrap();
    let args = format_args(other.path(), DYNAMIC);
    let config = load(&args);
    let error = Directories::open(&config, &StdDisk, NOW).unwrap_err();
    assert!(matches!(error, StorageError::NotFormatted { .. }));

    command(&FormatArgs { standalone: true, ..args }, &StdDisk, NOW).unwrap();
    assert_eq!(&*Directories::open(&config, &StdDisk, NOW).unwrap().cluster_id, CLUSTER);
}

#[test]
fn rejects_directories_with_a_wrong_identity() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    run(&default_options(&config), &StdDisk, NOW).unwrap();
    let open = |config: &Config| {
        Directories::open(config, &StdDisk, NOW).map(|_| ()).map_err(|error| error.to_string())
    };

    assert_eq!(open(&config), Ok(()));
    let error = open(&node_config(root.path(), &[("node.id", "4")])).unwrap_err();
    assert!(error.contains("node.id is 3, expected 4"), "{error}");

    let other = Config { cluster_id: Some("another".into()), ..node_config(root.path(), &[]) };
    assert!(open(&other).unwrap_err().contains("expected another"));

    let b = meta(&root.path().join("b"));
    b.write(&StdDisk, &root.path().join("a")).unwrap();
    assert!(open(&config).unwrap_err().contains("the same directory.id"));

    MetaProperties { cluster_id: None, ..b }.write(&StdDisk, &root.path().join("a")).unwrap();
    assert!(open(&config).unwrap_err().contains("cluster.id is missing"));
}

#[test]
fn a_new_directory_gets_its_id_only_after_validation() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    run(&default_options(&config), &StdDisk, NOW).unwrap();
    let a = root.path().join("a");
    std::fs::remove_file(a.join("meta.properties")).unwrap();

    let mut opened = Directories::open(&config, &StdDisk, NOW).unwrap();
    assert_eq!(MetaProperties::read(&StdDisk, &a).unwrap(), None);

    opened.write_missing_meta_properties(&StdDisk).unwrap();
    assert_eq!(meta(&a).directory_id, Some(opened.all[0].id.to_string()));
    assert_eq!((meta(&a).cluster_id.as_deref(), meta(&a).node_id), (Some(CLUSTER), Some(3)));
    drop(opened);

    std::fs::remove_file(root.path().join("b/meta.properties")).unwrap();
    let error = Directories::open(&config, &StdDisk, NOW).unwrap_err();
    assert!(
        matches!(error, StorageError::MissingMetadataDisk { .. }),
        "the metadata directory is required: {error}"
    );
}

/// Following the advice literally on a node that has lost its disk must not harm the existing cluster.
#[test]
fn the_advice_for_an_empty_directory_does_not_create_a_second_cluster() {
    let root = TempDir::new().unwrap();
    for (properties, advised) in [
        (DYNAMIC, "`ottla-broker format --no-initial-controllers -t CLUSTER_ID -c SERVER.PROPERTIES`"),
        (STATIC, "`ottla-broker format -t CLUSTER_ID -c SERVER.PROPERTIES`. Format one controller at a time"),
        (BROKER, "`ottla-broker format -t CLUSTER_ID -c SERVER.PROPERTIES`"),
    ] {
        let args = format_args(root.path(), properties);
        let error = Directories::open(&load(&args), &StdDisk, NOW).unwrap_err().to_string();
        assert!(error.contains(advised) && error.contains("disk is mounted"), "{error}");
        assert!(!error.contains("format --standalone"), "{error}");

        let joins = FormatArgs { no_initial_controllers: properties == DYNAMIC, ..args };
        command(&joins, &StdDisk, NOW).unwrap();
        assert!(
            !root.path().join("a").join(FIRST_SNAPSHOT).exists(),
            "the node must not form its own quorum"
        );
        std::fs::remove_dir_all(root.path().join("a")).unwrap();
    }
}

fn write_log(partition: &Path) {
    std::fs::create_dir_all(partition).unwrap();
    std::fs::write(partition.join("00000000000000000000.log"), "records").unwrap();
}

/// Kafka rejects this too. The node would start with empty metadata and treat all its partitions as stray.
#[test]
fn reports_a_metadata_log_in_another_directory() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    run(&default_options(&config), &StdDisk, NOW).unwrap();
    write_log(&root.path().join("b/__cluster_metadata-0"));
    let a = root.path().join("a");
    let b = root.path().join("b");

    let swapped = node_config(root.path(), &[("metadata.log.dir", &a.display().to_string())]);
    let error = Directories::open(&swapped, &StdDisk, NOW).unwrap_err().to_string();
    assert!(error.ends_with(&format!("set metadata.log.dir={}", b.display())), "{error}");

    std::fs::remove_file(a.join("meta.properties")).unwrap();
    let again = FormatOptions { ignore_formatted: true, ..default_options(&swapped) };
    assert!(run(&again, &StdDisk, NOW).unwrap_err().to_string().contains("set metadata.log.dir="));
    assert!(Directories::open(&config, &StdDisk, NOW).is_ok());
}

/// This happens with data from a ZooKeeper-mode broker, or after the metadata log was removed.
#[test]
fn the_only_controller_does_not_start_with_records_but_no_metadata() {
    let root = TempDir::new().unwrap();
    let args = format_args(root.path(), STATIC);
    command(&args, &StdDisk, NOW).unwrap();
    write_log(&root.path().join("a/orders-0"));

    let error = Directories::open(&load(&args), &StdDisk, NOW).unwrap_err();
    assert!(matches!(error, StorageError::WithoutMetadata { .. }), "{error}");

    // There is no quorum to copy the log from, so the loss cannot be accepted.
    command(&FormatArgs { ignore_formatted: true, ..args.clone() }, &StdDisk, NOW).unwrap();
    assert!(Directories::open(&load(&args), &StdDisk, NOW).is_err());

    // A log that was truncated up to a snapshot is not missing.
    let args = format_args(root.path(), STATIC);
    let metadata = root.path().join("a/__cluster_metadata-0");
    std::fs::create_dir_all(&metadata).unwrap();
    std::fs::write(metadata.join("00000000000000000123-0000000002.checkpoint"), "").unwrap();
    assert!(Directories::open(&load(&args), &StdDisk, NOW).is_ok());
}

#[test]
fn existing_records_prevent_formatting_a_new_cluster() {
    let root = TempDir::new().unwrap();
    let config = node_config(root.path(), &[]);
    let topic = root.path().join("a/orders-0");
    std::fs::create_dir_all(&topic).unwrap();
    std::fs::write(root.path().join("a/notes-1"), "no directory").unwrap();
    std::fs::write(topic.join("00000000000000000000.log"), "").unwrap();
    drop(Directories::open(&config, &StdDisk, NOW).expect("nothing is lost with an empty log"));

    write_log(&topic);
    for dir in ["a", "b"] {
        std::fs::remove_file(root.path().join(dir).join("meta.properties")).unwrap();
    }

    let error = Directories::open(&config, &StdDisk, NOW).unwrap_err();
    assert!(matches!(&error, StorageError::MissingMetaProperties(path) if path.ends_with("a")), "{error}");
    assert!(matches!(run(&default_options(&config), &StdDisk, NOW), Err(FormatError::HasRecords(_))));

    let joins = FormatOptions { controllers: InitialQuorum::Existing, ..default_options(&config) };
    run(&joins, &StdDisk, NOW).expect("a joining node gets its metadata from the quorum");

    // Adding a data directory while the metadata log directory is formatted creates no new cluster.
    std::fs::remove_dir_all(root.path().join("a")).unwrap();
    write_log(&root.path().join("b/orders-1"));
    run(&FormatOptions { ignore_formatted: true, ..default_options(&config) }, &StdDisk, NOW)
        .expect("adding a disk is allowed");
}

fn three_static_voters() -> String {
    STATIC.replace("1@localhost:9093", "1@localhost:9093,2@b:9093,3@c:9093")
}

#[test]
fn a_controller_without_its_metadata_log_starts_only_after_format_accepts_the_loss() {
    let evidence = ["orders-0/00000000000000000000.log", "recovery-point-offset-checkpoint"];
    for (properties, evidence) in [DYNAMIC.to_owned(), three_static_voters()].iter().zip(evidence) {
        let root = TempDir::new().unwrap();
        let is_dynamic = properties == DYNAMIC;
        let args = FormatArgs { no_initial_controllers: is_dynamic, ..format_args(root.path(), properties) };
        let open = |config: &Config| Directories::open(config, &StdDisk, NOW).map(drop);
        command(&args, &StdDisk, NOW).unwrap();
        open(&load(&args)).expect("a new controller has no metadata log yet");

        std::fs::create_dir_all(root.path().join("a/orders-0")).unwrap();
        std::fs::write(root.path().join("a").join(evidence), "0").unwrap();
        let error = open(&load(&args)).unwrap_err().to_string();
        let option = if is_dynamic { " --no-initial-controllers" } else { "" };
        let advised = format!("`ottla-broker format --ignore-formatted{option} --cluster-id={CLUSTER} -c ");
        assert!(error.contains(&advised) && error.contains("__cluster_metadata-0) is missing"), "{error}");

        let pod = Config { cluster_id: Some(CLUSTER.into()), ..load(&args) };
        open(&pod).expect("the operator has checked that the quorum does without this node");

        let output = command(&FormatArgs { ignore_formatted: true, ..args.clone() }, &StdDisk, NOW).unwrap();
        assert!(output[1].starts_with("created an empty metadata log"), "{output:?}");
        open(&load(&args)).unwrap();
        assert!(!root.path().join("a").join(FIRST_SNAPSHOT).exists(), "it must not form its own quorum");
    }
}

#[test]
fn a_broker_without_its_metadata_log_copies_it_again() {
    let root = TempDir::new().unwrap();
    let args = format_args(root.path(), BROKER);
    command(&args, &StdDisk, NOW).unwrap();
    write_log(&root.path().join("a/orders-0"));
    assert!(Directories::open(&load(&args), &StdDisk, NOW).is_ok());
}

#[test]
fn one_format_command_replaces_the_disk_with_the_metadata_log() {
    let root = TempDir::new().unwrap();
    let second = root.path().join("b");
    let properties = format!("{DYNAMIC}metadata.log.dir={}\n", second.display());
    let args = FormatArgs { no_initial_controllers: true, ..format_args(root.path(), &properties) };
    command(&args, &StdDisk, NOW).unwrap();
    write_log(&root.path().join("a/orders-0"));
    std::fs::remove_dir_all(&second).unwrap();

    let error = Directories::open(&load(&args), &StdDisk, NOW).unwrap_err().to_string();
    assert!(error.starts_with(&format!("log directory {} is not formatted", second.display())), "{error}");
    assert!(error.contains("format --ignore-formatted --no-initial-controllers"), "{error}");

    command(&FormatArgs { ignore_formatted: true, ..args.clone() }, &StdDisk, NOW).unwrap();
    assert!(Directories::open(&load(&args), &StdDisk, NOW).is_ok());
}
