//! The shell script that starts a worker.
//!
//! It is part of the pod template, so a release with another script would restart all workers. A StatefulSet
//! therefore keeps its script until its template changes for another reason.

use super::{
    objects::DESIRED_DIGEST,
    properties::{IMAGE_PLUGIN_PATH, POD_NAME},
};
use crate::json;
use serde_json::Value;

/// Annotation of the StatefulSet: the digest of the pod template that was last applied.
const TEMPLATE_DIGEST: &str = "ottla.dev/template-digest";
const TEMPLATE: &str = "/spec/template";
const SCRIPT: &str = "/spec/template/spec/containers/0/command/2";

/// Runs the launcher of Apache's or Strimzi's, Debezium's or Confluent's image with the properties in `$0`.
///
/// - The system property stops connectors from declaring config providers without limits. The user's
///   `KAFKA_OPTS` can override it.
/// - The class path gets the directory that Confluent's entry point would add.
/// - The default `plugin.path` loses the directories that the image lacks, because Kafka logs an error with a
///   stack trace for each.
pub fn script() -> String {
    let directories = IMAGE_PLUGIN_PATH.replace(',', " ");
    format!(
        r#"export KAFKA_OPTS="-Dorg.apache.kafka.automatic.config.providers=none -XX:+ExitOnOutOfMemoryError $KAFKA_OPTS"
if [ -d /etc/kafka-connect/jars ]; then export CLASSPATH="${{CLASSPATH:+$CLASSPATH:}}/etc/kafka-connect/jars/*"; fi
defaults={IMAGE_PLUGIN_PATH}
existing=
for directory in {directories}; do
  if [ -d "$directory" ]; then existing="$existing,$directory"; fi
done
properties="${{TMPDIR:-/tmp}}/${POD_NAME}.properties"
(while IFS= read -r line; do
  case $line in
    plugin.path=*"$defaults")
      own=${{line#plugin.path=}} && own=${{own%"$defaults"}} && all=${{own%,}}$existing
      if [ -n "$all" ]; then printf 'plugin.path=%s\n' "${{all#,}}" || exit; fi ;;
    *) printf '%s\n' "$line" || exit ;;
  esac
done) <"$0" >"$properties" || properties=$0
for launcher in /opt/kafka/bin/connect-distributed.sh /kafka/bin/connect-distributed.sh /usr/bin/connect-distributed; do
  if [ -x "$launcher" ]; then exec "$launcher" "$properties"; fi
done
echo "the image has no connect-distributed launcher; set spec.image to an image with Kafka Connect" >&2
exit 1
"#
    )
}

/// The StatefulSet to apply: `desired`, but with the script of `live` if nothing else restarts the workers.
pub fn keep_script(mut desired: Value, live: Option<&Value>) -> Value {
    if let Some(unchanged) = live.and_then(|live| with_live_script(desired.clone(), live)) {
        return unchanged;
    }

    let digest = json::digest(desired.pointer(TEMPLATE).unwrap_or(&Value::Null));
    json::set(&mut desired, &["metadata", "annotations", TEMPLATE_DIGEST], digest.into());
    desired
}

/// `None` if the templates differ in more than the script.
fn with_live_script(mut set: Value, live: &Value) -> Option<Value> {
    *set.pointer_mut(SCRIPT)? = live.pointer(SCRIPT)?.clone();
    let template = set.pointer(TEMPLATE)?;

    // Release 0.3.0 recorded only the whole object's digest. That also matches if Kubernetes has rewritten a
    // value, such as `1000m` to `1`.
    let Some(applied) = json::annotation(live, TEMPLATE_DIGEST) else {
        let is_same = json::annotation(live, DESIRED_DIGEST) == Some(&json::digest(&set))
            || json::includes(live.pointer(TEMPLATE)?, template);
        return is_same.then_some(set);
    };

    let is_same = applied == json::digest(template);
    json::set(&mut set, &["metadata", "annotations", TEMPLATE_DIGEST], applied.into());
    is_same.then_some(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::{fs, path::Path, process::Command};

    fn stateful_set(script: &str, image: &str, replicas: u16) -> Value {
        let container = json!({"image": image, "command": ["sh", "-c", script]});
        json!({"spec": {"replicas": replicas, "template": {"spec": {"containers": [container]}}}})
    }

    #[test]
    fn a_new_script_waits_for_another_change_of_the_template() {
        let first_release = stateful_set("old", "a", 2);
        let later_release = keep_script(first_release.clone(), None);
        for live in [first_release, later_release] {
            assert_eq!(keep_script(stateful_set("new", "a", 2), Some(&live)), live);

            let scaled = keep_script(stateful_set("new", "a", 3), Some(&live));
            assert_eq!(scaled["spec"], stateful_set("old", "a", 3)["spec"]);

            let changed = keep_script(stateful_set("new", "b", 3), Some(&scaled));
            assert_eq!(changed["spec"], stateful_set("new", "b", 3)["spec"]);
        }

        let applied = stateful_set("old", "a", 2);
        let mut rewritten = stateful_set("old", "as Kubernetes spells it", 2);
        rewritten["metadata"]["annotations"][DESIRED_DIGEST] = json!(json::digest(&applied));
        assert_eq!(keep_script(stateful_set("new", "a", 2), Some(&rewritten)), applied);

        let changed = keep_script(stateful_set("new", "b", 3), None);
        let mut edited = changed.clone();
        *edited.pointer_mut(SCRIPT).unwrap() = json!("edited by hand");
        assert_eq!(keep_script(stateful_set("new", "b", 3), Some(&edited)), changed);
    }

    /// Runs the script in an image with these directories. Returns the launcher's class path and properties.
    fn launch(directories: &[&str], plugin_path: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        let home = root.path().to_str().unwrap();
        let relocate = |text: &str| {
            let paths = ["/opt/kafka/plugins", "/kafka/connect", "/usr/share/", "/etc/", "/opt/kafka/bin/"];
            paths.iter().fold(text.to_owned(), |text, path| text.replace(path, &format!("{home}{path}")))
        };
        for directory in directories.iter().chain(&["/opt/kafka/bin"]) {
            fs::create_dir_all(format!("{home}{directory}")).unwrap();
        }

        // The launcher is a link, because executing a file that was just written can fail while threads fork.
        let launcher = format!("{home}/opt/kafka/bin/connect-distributed.sh");
        std::os::unix::fs::symlink("/bin/sh", launcher).unwrap();
        let print = r#"exec "$launcher" -c 'echo "$CLASSPATH"; cat "$0"'"#;
        let script = relocate(&script()).replace(r#"exec "$launcher""#, print);
        let file = Path::new(home).join("worker.properties");
        fs::write(&file, relocate(&format!("a= \\\\n $x *\nplugin.path={plugin_path}\nz=\n"))).unwrap();

        let mut command = Command::new("sh");
        command.arg("-c").arg(script).arg(file);
        command.env("TMPDIR", home).env("CLASSPATH", "/own").env(POD_NAME, "pod");
        let output = command.output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().replace(home, "")
    }

    #[test]
    fn the_worker_gets_only_the_default_directories_that_its_image_has() {
        let expected = |class_path: &str, line: &str| format!("{class_path}\na= \\\\n $x *\n{line}z=\n");
        let with_plugins = format!("/mnt/ottla/plugins,{IMAGE_PLUGIN_PATH}");
        let confluent = ["/usr/share/java", "/usr/share/confluent-hub-components", "/etc/kafka-connect/jars"];

        assert_eq!(launch(&[], IMAGE_PLUGIN_PATH), expected("/own", ""));
        assert_eq!(launch(&[], &with_plugins), expected("/own", "plugin.path=/mnt/ottla/plugins\n"));
        assert_eq!(launch(&["/kafka/connect"], "/missing"), expected("/own", "plugin.path=/missing\n"));
        assert_eq!(
            launch(&["/kafka/connect"], &with_plugins),
            expected("/own", "plugin.path=/mnt/ottla/plugins,/kafka/connect\n")
        );
        assert_eq!(
            launch(&confluent, IMAGE_PLUGIN_PATH),
            expected(
                "/own:/etc/kafka-connect/jars/*",
                "plugin.path=/usr/share/java,/usr/share/confluent-hub-components\n"
            )
        );
    }
}
