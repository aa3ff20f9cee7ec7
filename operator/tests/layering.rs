//! The operator has no import cycles, either among its top-level modules or among the steps of a cluster's
//! reconciliation.

use ottla_testkit::layering::cycle;
use std::{fs, io, path::Path};

#[test]
fn modules_have_no_import_cycle() {
    let cycle = cycle(Path::new(env!("CARGO_MANIFEST_DIR")));
    assert_eq!(cycle.expect("readable sources"), None);
}

#[test]
fn reconciliation_steps_have_no_import_cycle() {
    let steps = Steps::copy_from_source();
    assert_eq!(cycle(steps.0.path()).expect("readable sources"), None);

    steps.append("observe/mod.rs", "use crate::{cluster::status, names};");
    let cycle = cycle(steps.0.path()).expect("readable sources").expect("the injected cycle");
    assert!(cycle.contains(&"observe".to_owned()) && cycle.contains(&"status".to_owned()), "{cycle:?}");
}

/// A copy of `cluster` as a crate of its own, whose top modules are the steps.
struct Steps(tempfile::TempDir);

impl Steps {
    fn copy_from_source() -> Self {
        let steps = Self(tempfile::tempdir().expect("a directory"));
        let cluster = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cluster");
        copy(&cluster, &steps.0.path().join("src")).expect("readable sources");
        fs::rename(steps.0.path().join("src/mod.rs"), steps.0.path().join("src/lib.rs")).expect("a root");
        steps
    }

    fn append(&self, file: &str, line: &str) {
        let path = self.0.path().join("src").join(file);
        let text = fs::read_to_string(&path).expect("a module");
        fs::write(path, as_crate(line, false) + "\n" + &text).expect("a copy");
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            copy(&path, &target)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let is_step = from.ends_with("cluster")
                || (from.parent().is_some_and(|parent| parent.ends_with("cluster"))
                    && path.ends_with("mod.rs"));
            fs::write(target, as_crate(&fs::read_to_string(path)?, is_step))?;
        }
    }
    Ok(())
}

/// Rewrites paths so that `cluster` becomes the crate root. Its direct children also refer to it as `super`.
fn as_crate(text: &str, is_step: bool) -> String {
    let text = text.replace("cluster::", "crate::");
    if is_step { text.replace("super::", "crate::") } else { text }
}
