//! The modules of the broker, and of the crates that it is built from, have no import cycles.
//! The broker does not depend on the crates for Kubernetes.

use std::path::Path;
use std::process::Command;

use ottla_testkit::layering::{cycle, cycle_within, imports};

const BROKER: &str = env!("CARGO_MANIFEST_DIR");

#[test]
fn top_level_modules_have_no_import_cycle() {
    for path in [
        ".",
        "../crates/backup",
        "../crates/common",
        "../crates/coordinators",
        "../crates/properties",
        "../crates/tiering",
    ] {
        assert_eq!(cycle(&Path::new(BROKER).join(path)).unwrap(), None, "{path}");
    }
}

#[test]
fn the_files_in_api_have_no_import_cycle() {
    assert_eq!(cycle_within(Path::new(BROKER), "api").unwrap(), None);
}

#[test]
fn backup_imports_neither_tiering_nor_transactions() {
    let imported = imports(Path::new(BROKER), "backup").unwrap();

    assert!(imported.contains("cluster_client"), "{imported:?}");
    for module in ["tiering", "transaction_rpc"] {
        assert!(!imported.contains(module), "backup imports {module}");
    }
}

#[test]
fn the_broker_depends_on_no_kubernetes_crate() {
    let arguments = ["tree", "--frozen", "--package=ottla-broker", "--prefix=none"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(BROKER).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).unwrap();
    let crates = Vec::from_iter(tree.lines().filter_map(|line| line.split(' ').next()));
    assert!(crates.contains(&"ottla-tools"), "{tree}");
    for name in ["ottla-adoption", "ottla-api", "ottla-convert", "ottla-kubectl", "ottla-pki", "k8s-openapi"]
    {
        assert!(!crates.contains(&name), "`cargo tree -p ottla-broker -i {name}` shows the dependency");
    }
}
