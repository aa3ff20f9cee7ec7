//! Finds anchor holders: top-level keys that exist only to define YAML anchors. The parser hides anchors, so
//! this module scans the raw text.

use std::collections::BTreeSet;

use crate::sensitive::is_sensitive;

/// For each document of a file, the block-style top-level keys whose values are all anchored and referenced
/// by an alias.
pub fn holder_keys(text: &str) -> Vec<BTreeSet<&str>> {
    // Comments and directives before the first `---` are not a document.
    let lines = text.lines().map(without_comment).filter(|line| !line.is_empty() && !line.starts_with('%'));
    let lines = Vec::from_iter(lines);

    lines.chunk_by(|_, next| !starts_document(next)).map(document_holder_keys).collect()
}

fn starts_document(line: &str) -> bool {
    line.split([' ', '\t']).next() == Some("---")
}

fn document_holder_keys<'a>(lines: &[&'a str]) -> BTreeSet<&'a str> {
    let aliases: BTreeSet<_> =
        lines.iter().flat_map(|line| line.split('*').skip(1)).map(leading_name).collect();

    let mut holders = BTreeSet::new();
    for block in lines.chunk_by(|_, next| next.starts_with(' ') || next.starts_with("- ")) {
        if is_holder(block, &aliases) {
            holders.insert(top_level_key(block));
        } else {
            // With duplicate keys, the last value wins.
            holders.remove(top_level_key(block));
        }
    }
    holders
}

fn is_holder(block: &[&str], aliases: &BTreeSet<&str>) -> bool {
    covering_anchors(block)
        .is_some_and(|anchors| !anchors.is_empty() && anchors.iter().all(|anchor| aliases.contains(anchor)))
}

fn top_level_key<'a>(block: &[&'a str]) -> &'a str {
    let line = block.first().copied().unwrap_or_default();
    line.split(':').next().unwrap_or_default().trim_matches(['"', '\''])
}

/// The outermost anchors in a block. `None` if any value is not under an anchor, or if a key on the path to
/// an anchor may be a security or retention setting.
fn covering_anchors<'a>(block: &[&'a str]) -> Option<Vec<&'a str>> {
    // Real settings can have anchors too, but their keys never start with these prefixes.
    let is_extension = ["x-", ".", "_"].into_iter().any(|prefix| top_level_key(block).starts_with(prefix));

    let mut anchors = Vec::new();
    let mut anchor_depth = usize::MAX;
    for &line in block {
        // A list can have the same indentation as its key.
        let content = line.trim_start();
        let depth = line.len() - content.len() + usize::from(content.starts_with("- "));
        if depth > anchor_depth {
            continue;
        }

        let key = content.split(" &").next().unwrap_or_default();
        if !is_extension && is_sensitive(key) {
            return None;
        }

        let value = content.strip_prefix("- ").or_else(|| Some(content.split_once(": ")?.1));
        if let Some(anchor) = value.and_then(|text| text.trim_start().strip_prefix('&')) {
            anchors.push(leading_name(anchor));
            anchor_depth = depth;
        } else if content.ends_with(':') {
            anchor_depth = usize::MAX;
        } else {
            return None;
        }
    }
    Some(anchors)
}

fn without_comment(line: &str) -> &str {
    if line.starts_with('#') { "" } else { line.split(" #").next().unwrap_or_default().trim_end() }
}

fn leading_name(text: &str) -> &str {
    text.split([' ', '\t', ',', ']', '}']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_document_has_its_own_holders() {
        let text = "%YAML 1.1\n# start\n---\n---\na: &a 1\nb: *a\n--- # unused\na: &a 1\n\
                    ---\na: &a 1\nb: *a\na: 2";
        assert_eq!(Vec::from_iter(holder_keys(text).iter().map(BTreeSet::len)), [0, 1, 0, 0]);
    }

    #[test]
    fn a_holder_has_only_anchors_and_all_are_used() {
        for (block, is_holder) in [
            ("defaults: &a\n  retention.ms: 1", true),
            ("defaults: # shared\r\n\r\n  one: &a {b: 1}\r\n  two: &b\r\n  - 2", false),
            ("defaults: # shared\r\n\r\n  one: &a {b: 1}\r\n  two: &tls\r\n  - 2", true),
            ("defaults:\n  tls:\n    type: &a PEM", false),
            ("_defaults:\n  tls:\n    type: &a PEM", true),
            ("defaults:", false),
            ("defaults:\n- &a\n  b: 1", true),
            ("x-tls: &a {b: 1}", true),
            ("tls: &a {b: 1}", false),
            ("defaults: &unused {b: 1} # *unused", false),
            ("defaults:\n  one: &a 1\n  two:\n    password: b", false),
        ] {
            let text = format!("{block}\nother: [*a, *tls]\n");
            assert_eq!(holder_keys(&text)[0].len(), usize::from(is_holder), "{block}");
        }
    }
}
