//! An adoption can outlast an upgrade of the plugin, so today's plugin must read each release's plan.

use super::AdoptionRun;
use crate::simulation::{
    api::text,
    manifests::CLUSTER,
    on_large_stack,
    released::snapshot::{Snapshot, key_of, releases},
};
use ottla_adoption::{AdoptionPlan, SourceKind};
use serde_json::{Value, json};

/// Whether `read` has every value of `written`. It may have further fields.
fn includes(read: &Value, written: &Value) -> bool {
    match (read, written) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, value)| includes(&read[name], value))
        }
        (Value::Array(read), Value::Array(written)) => {
            read.len() == written.len()
                && read.iter().zip(written).all(|(read, written)| includes(read, written))
        }
        _ => read == written,
    }
}

#[test]
fn the_plan_of_each_release_is_read_without_losing_a_field() {
    for release in releases() {
        on_large_stack(|| {
            let snapshot = Snapshot::read(&release, "adopting");
            let is_plan =
                |object: &&Value| text(&object["metadata"]["name"]) == format!("{CLUSTER}.adoption");
            let stored = snapshot.objects().iter().find(is_plan).unwrap();
            let run = AdoptionRun::new(SourceKind::Bitnami, 0);
            run.world.lock().kube.load(&key_of(stored), stored.clone());

            let plans = AdoptionPlan::load_all(&run).unwrap();

            let written: Value =
                serde_json::from_str(&run.secret_value(&key_of(stored).name, "plan-v1.json")).unwrap();
            let [plan] = &plans[..] else { panic!("there are {} plans", plans.len()) };
            assert!(includes(&json!(plan), &written), "{written} is read as {}", json!(plan));
        });
    }
}
