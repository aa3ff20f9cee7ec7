use serde_json::json;

use super::*;

fn documents(text: &str) -> Value {
    text.split("---\n").map(|document| serde_yaml::from_str::<Value>(document).unwrap()).collect()
}

/// The JSON pointers of all values below `value`.
fn pointers(value: &Value, prefix: &str) -> Vec<String> {
    let children: Vec<_> = match value {
        Value::Object(map) => {
            map.iter().map(|(key, child)| (format!("{prefix}/{}", key.replace('/', "~1")), child)).collect()
        }
        Value::Array(list) => {
            list.iter().enumerate().map(|(index, child)| (format!("{prefix}/{index}"), child)).collect()
        }
        _ => Vec::new(),
    };
    children
        .into_iter()
        .flat_map(|(pointer, child)| pointers(child, &pointer).into_iter().chain([pointer]))
        .collect()
}

#[test]
fn encoding_and_syntax_do_not_affect_the_output() {
    let windows = format!("\u{feff}{}", SECURED.replace('\n', "\r\n"));
    let mut exported = json!({"apiVersion": "v1", "kind": "List", "items": documents(SECURED)});
    exported["items"][0]["status"] = json!({"listeners": [{"certificates": ["x"]}]});
    exported["items"][3]["metadata"]["finalizers"] = json!(["strimzi.io/topic-operator"]);

    for input in [
        file(&windows),
        file(windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()),
        file(windows.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>()),
        file(format!("{exported:#}").replace("  ", "\t")),
        file(format!(
            "---\n---\n{SECURED}---\napiVersion: v1\nkind: Secret\ndata: {{password: eA==}}\n---\n"
        )),
        file(SECURED.replace("tls: true", "tls: yes").replace("4096", "4.096e+03")),
        file(
            SECURED
                .replace("- {name: apps", "- &apps {name: apps")
                .replace("        tls: true", "        <<: *apps"),
        ),
    ] {
        assert_eq!(try_convert(&[input]).unwrap().resources, converted(SECURED).resources);
    }
}

#[test]
fn duplicate_keys_are_reported() {
    let conversion = converted(&SECURED.replace("partitions: 4", "partitions: 4, partitions: 5"));
    check(&conversion, "/1/spec/partitions", "5");
    assert!(has_finding(&conversion, Outcome::Dropped, "spec.partitions"));
    convert_with_allow_drop(&SECURED.replace("807}", "807}, config: {}"), "spec.config");
}

#[test]
fn an_unknown_field_is_copied_or_reported_wherever_it_is() {
    for original in [SECURED, ZOOKEEPER, &UMBRELLA.replace("storefront: {replicas: 2}", "")].map(documents) {
        for pointer in pointers(&original, "") {
            let mut input = original.clone();
            let Some(Value::Object(map)) = input.pointer_mut(&pointer) else { continue };
            map.insert("novelty".to_owned(), "1".into());

            let conversion = try_convert(&[file(input.to_string())]).unwrap();
            assert!(
                conversion.report().contains("novelty") || conversion.yaml().contains("novelty"),
                "{pointer}"
            );
        }
    }
}

#[test]
fn no_value_is_ignored() {
    for original in [SECURED, ZOOKEEPER, &UMBRELLA.replace("storefront: {replicas: 2}", "")].map(documents) {
        let result = |input: &Value| {
            try_convert(&[file(input.to_string())])
                .map(|conversion| (conversion.resources, conversion.findings))
        };
        let unchanged = result(&original);

        for pointer in pointers(&original, "") {
            for wrong in [json!(-7), json!("é {{"), json!([[1]])] {
                let mut input = original.clone();
                *input.pointer_mut(&pointer).unwrap() = wrong;
                assert!(result(&input) != unchanged, "{pointer}");
            }
        }
    }
}

#[test]
fn strings_survive_both_versions_of_yaml() {
    for text in ["yes", "N", "null", "~", "1e3", "0o7", "12:30", "", "a: b #c", "\"\\\n\u{85}\u{7f}é🙂"] {
        let values =
            serde_yaml::to_string(&json!({"controller": {"podAnnotations": {"note": text}}})).unwrap();
        let yaml = converted(&values).yaml();

        assert!(yaml.contains("note: \""), "{yaml}");
        assert_eq!(
            documents(&yaml)[0]["spec"]["nodePools"][0]["pods"]["metadata"]["annotations"]["note"],
            text
        );
    }
}

#[test]
fn unusable_files_are_rejected_with_a_reason() {
    let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(50_000), "*a,".repeat(1000));
    for (input, expected) in [
        (file(""), "found no Strimzi"),
        (file([0xc3, 0x28]), "save it as UTF-8"),
        (file("a: b\n c: d"), "line 2"),
        (file("name: {{ .Values.name }}"), "helm template"),
        (file(SECURED.replace("---\n", "")), "separate resources with ---"),
        (file("[".repeat(100_000)), "nested too deeply"),
        (file(aliases), "expands to too much data"),
    ] {
        let error = try_convert(&[input]).unwrap_err().to_string();
        assert!(
            error.starts_with("input.yaml: ") != expected.starts_with("found") && error.contains(expected),
            "{error}"
        );
    }
}
