//! Lists the schemas of stored records, so that `records` can show them as JSON.

use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let schemas = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../wire/schemas");
    println!("cargo::rerun-if-changed=../wire/schemas");

    let mut files = ["Subscription", "Assignment"]
        .map(|message| schemas.join(format!("client/ConsumerProtocol{message}.json")))
        .to_vec();
    for family in ["group", "metadata", "raft", "share", "transaction"] {
        for entry in std::fs::read_dir(schemas.join(family))? {
            files.push(entry?.path());
        }
    }
    files.sort();

    let texts = files.iter().map(std::fs::read_to_string).collect::<Result<Vec<_>, _>>()?;
    Ok(std::fs::write(
        PathBuf::from(std::env::var("OUT_DIR")?).join("schemas.json"),
        format!("[{}]", texts.join(",")),
    )?)
}
