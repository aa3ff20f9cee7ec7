//! The crate has no import cycles.

use std::path::Path;

use ottla_testkit::layering::cycle;

#[test]
fn top_level_modules_have_no_import_cycle() {
    assert_eq!(cycle(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap(), None);
}
