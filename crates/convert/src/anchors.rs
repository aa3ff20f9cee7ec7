//! Finds anchor holders: keys that exist only to define YAML anchors. The parser hides anchors, so this
//! module scans the raw text.

use std::collections::{BTreeMap, BTreeSet};

use crate::sensitive::is_sensitive;

/// Limits the recursion. The Kafka chart's values are at most this many keys deep in an umbrella chart.
const MAX_PARENTS: usize = 4;

/// For each document of a file, the paths of the block-style keys whose values are all anchored and
/// referenced by an alias.
pub fn holder_keys(text: &str) -> Vec<BTreeSet<Vec<&str>>> {
    // Comments and directives before the first `---` are not a document.
    let lines = text.lines().map(without_comment).filter(|line| !line.is_empty() && !line.starts_with('%'));
    let lines = Vec::from_iter(lines);

    lines.chunk_by(|_, next| !starts_document(next)).map(document_holder_keys).collect()
}

fn starts_document(line: &str) -> bool {
    line.split([' ', '\t']).next() == Some("---")
}

fn document_holder_keys<'a>(lines: &[&'a str]) -> BTreeSet<Vec<&'a str>> {
    let aliases: BTreeSet<_> =
        lines.iter().flat_map(|line| line.split('*').skip(1)).map(leading_name).collect();

    mapping_holder_keys(lines, &[], &aliases)
}

fn mapping_holder_keys<'a>(
    lines: &[&'a str],
    parents: &[&'a str],
    aliases: &BTreeSet<&str>,
) -> BTreeSet<Vec<&'a str>> {
    let depth = lines.first().copied().map_or(0, line_depth);
    let mut blocks = BTreeMap::new();
    for block in lines.chunk_by(|_, next| line_depth(next) > depth) {
        // With duplicate keys, the last value wins.
        blocks.insert(block_key(block), block);
    }

    let mut holders = BTreeSet::new();
    for (key, block) in blocks {
        let mut path = parents.to_vec();
        path.push(key);

        if path.len() <= MAX_PARENTS {
            holders.extend(mapping_holder_keys(block.get(1..).unwrap_or_default(), &path, aliases));
        }
        if is_holder(block, aliases) {
            holders.insert(path);
        }
    }
    holders
}

/// A list item counts as one deeper than its indentation, which can be the same as its key's.
fn line_depth(line: &str) -> usize {
    let content = line.trim_start();
    line.len() - content.len() + usize::from(content.starts_with("- "))
}

fn is_holder(block: &[&str], aliases: &BTreeSet<&str>) -> bool {
    covering_anchors(block)
        .is_some_and(|anchors| !anchors.is_empty() && anchors.iter().all(|anchor| aliases.contains(anchor)))
}

fn block_key<'a>(block: &[&'a str]) -> &'a str {
    let line = block.first().copied().unwrap_or_default();
    line.trim_start().split(':').next().unwrap_or_default().trim_matches(['"', '\''])
}

/// The outermost anchors in a block. `None` if any value is not under an anchor, or if a key on the path to
/// an anchor may be a security or retention setting.
fn covering_anchors<'a>(block: &[&'a str]) -> Option<Vec<&'a str>> {
    // Real settings can have anchors too, but their keys never start with these prefixes.
    let is_extension = ["x-", ".", "_"].into_iter().any(|prefix| block_key(block).starts_with(prefix));

    let mut anchors = Vec::new();
    let mut anchor_depth = usize::MAX;
    for &line in block {
        let content = line.trim_start();
        let depth = line_depth(line);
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
            let top_level = holder_keys(&text)[0].iter().filter(|path| path.len() == 1).count();
            assert_eq!(top_level, usize::from(is_holder), "{block}");
        }
    }
}
