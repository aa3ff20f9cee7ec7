//! Fuzzes the conversion of Strimzi resources and Bitnami Helm values. A conversion with errors must produce
//! no resources, and the YAML output must round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_convert::{Input, Options, convert};
use serde_json::Value;

/// Output with longer lines skips the round trip, because YAML limits the length of a key. Kubernetes rejects
/// such keys as well.
const MAX_LINE: usize = 1000;

fuzz_target!(|data: &[u8]| {
    let input = Input { name: "input".to_owned(), bytes: data.to_vec(), from_directory: false };
    let Ok(conversion) = convert(&[input], &Options::default()) else { return };
    assert!(conversion.errors() == 0 || conversion.resources.is_empty());
    assert!(conversion.report().chars().all(|character| character == '\n' || !character.is_control()));

    let yaml = conversion.yaml();
    if yaml.lines().all(|line| line.len() < MAX_LINE) {
        let read = |text| serde_yaml::from_str::<Value>(text).expect("the output is YAML");
        assert_eq!(yaml.split_terminator("\n---\n").map(read).collect::<Vec<_>>(), conversion.resources);
    }
});
