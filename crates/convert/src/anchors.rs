//! Finds the top-level keys that only hold YAML anchors. The parser hides anchors, so this reads the text.

use std::collections::BTreeSet;

use crate::sensitive::is_sensitive;

/// The top-level keys in block style whose values all have an anchor, of which at least one is used.
pub fn holder_keys(text: &str) -> BTreeSet<&str> {
    let lines = Vec::from_iter(text.lines().map(without_comment).filter(|line| !line.is_empty()));
    let aliases: BTreeSet<_> =
        lines.iter().flat_map(|line| line.split('*').skip(1)).map(leading_name).collect();

    lines
        .chunk_by(|_, next| next.starts_with(' ') || next.starts_with("- "))
        .filter(|block| {
            covering_anchors(block).is_some_and(|all| all.iter().any(|anchor| aliases.contains(anchor)))
        })
        .filter_map(|block| block.first().copied()?.split(':').next())
        .map(|key| key.trim_matches(['"', '\'']))
        .filter(|key| !may_be_protection(key))
        .collect()
}

/// A real security or retention setting can have an anchor too, but none has one of these prefixes.
fn may_be_protection(key: &str) -> bool {
    is_sensitive(key) && !key.starts_with("x-") && !key.starts_with(['.', '_'])
}

/// The outermost anchors in these lines, or `None` if a value is outside of them.
fn covering_anchors<'a>(block: &[&'a str]) -> Option<Vec<&'a str>> {
    let mut anchors = Vec::new();
    let mut anchor_depth = usize::MAX;
    for &line in block {
        // A list can have the same indentation as its key.
        let content = line.trim_start();
        let depth = line.len() - content.len() + usize::from(content.starts_with("- "));
        if depth > anchor_depth {
            continue;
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
    fn a_holder_has_only_anchors_and_one_is_used() {
        for (block, is_holder) in [
            ("defaults: &a\n  retention.ms: 1", true),
            ("defaults: # shared\r\n\r\n  one: &a {b: 1}\r\n  two: &b\r\n  - 2", true),
            ("defaults:\n- &a\n  b: 1", true),
            ("x-tls: &a {b: 1}", true),
            ("tls: &a {b: 1}", false),
            ("defaults: &unused {b: 1} # *unused", false),
            ("defaults:\n  one: &a 1\n  two:\n    password: b", false),
        ] {
            let text = format!("{block}\nother: [*a]\n");
            assert_eq!(holder_keys(&text).len(), usize::from(is_holder), "{block}");
        }
    }
}
