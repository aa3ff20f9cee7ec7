//! Finds import cycles between modules. The modules of a cycle cannot be read, tested or changed separately.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Returns a cycle among the top-level modules of a crate, if there is one: `a`, `b` if `a` uses `b` and
/// `b` uses `a`. Test code is ignored.
///
/// # Errors
/// A source file cannot be read.
pub fn cycle(crate_root: &Path) -> io::Result<Option<Vec<String>>> {
    let source = crate_root.join("src");
    let root = ["lib.rs", "main.rs"].map(|name| source.join(name)).into_iter().find(|path| path.exists());
    cycle_among_children(&root.ok_or(io::ErrorKind::NotFound)?, &source, "crate::")
}

/// Like [`cycle`], for the children of the top-level module in `src/<module>/mod.rs`.
///
/// # Errors
/// A source file cannot be read.
pub fn cycle_within(crate_root: &Path, module: &str) -> io::Result<Option<Vec<String>>> {
    let directory = crate_root.join("src").join(module);
    cycle_among_children(&directory.join("mod.rs"), &directory, &format!("crate::{module}::"))
}

/// Returns the top-level modules that the module in `src/<module>/mod.rs` imports. Test code is ignored.
///
/// # Errors
/// A source file cannot be read.
pub fn imports(crate_root: &Path, module: &str) -> io::Result<BTreeSet<String>> {
    used_by(&crate_root.join("src").join(module).join("mod.rs"), "crate::", 1)
}

/// `prefix` is the absolute path of the module in `parent`.
fn cycle_among_children(parent: &Path, directory: &Path, prefix: &str) -> io::Result<Option<Vec<String>>> {
    let modules = declared_modules(&std::fs::read_to_string(parent)?, directory);
    let names: BTreeSet<&str> = modules.iter().map(|(name, _)| name.as_str()).collect();

    let mut uses = BTreeMap::new();
    for (name, file) in &modules {
        let mut used = used_by(file, prefix, 1)?;
        used.retain(|other| other != name && names.contains(other.as_str()));
        uses.insert(name.clone(), used);
    }

    Ok(find_cycle(uses))
}

/// Repeatedly removes modules without dependencies. If any modules remain, they contain a cycle.
fn find_cycle(mut uses: BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    while let Some(leaf) = uses.iter().find(|(_, used)| used.is_empty()).map(|(name, _)| name.clone()) {
        uses.remove(&leaf);
        for used in uses.values_mut() {
            used.remove(&leaf);
        }
    }

    let mut path = vec![uses.keys().next()?.clone()];
    loop {
        let next = uses.get(path.last()?)?.first()?.clone();
        if let Some(at) = path.iter().position(|seen| *seen == next) {
            return Some(path.split_off(at));
        }
        path.push(next);
    }
}

/// The children of the module `prefix` that a file and its submodules use. The file is `depth` levels below
/// that module.
fn used_by(file: &Path, prefix: &str, depth: usize) -> io::Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(file)?;
    let code = without_comments_and_tests(&text);
    let absolute = code.replace(&"super::".repeat(depth), prefix);
    let mut used: BTreeSet<String> = absolute.split(prefix).skip(1).flat_map(first_segments).collect();

    let child_directory = match file.file_stem().and_then(|stem| stem.to_str()) {
        Some("mod") | None => file.with_file_name(""),
        Some(_) => file.with_extension(""),
    };
    for (_, file) in declared_modules(&text, &child_directory) {
        used.extend(used_by(&file, prefix, depth + 1)?);
    }
    Ok(used)
}

/// The file modules that a source file declares, except test modules.
fn declared_modules(text: &str, directory: &Path) -> Vec<(String, PathBuf)> {
    let mut is_test = false;
    let mut modules = Vec::new();
    for line in text.lines() {
        let name = line.trim_end().strip_suffix(';').and_then(|line| line.rsplit_once("mod "));
        match name {
            _ if line.starts_with("#[cfg(test)]") => is_test = true,
            _ if line.starts_with('#') => {}
            Some(("" | "pub " | "pub(crate) " | "pub(super) ", name)) if !is_test => {
                let file = directory.join(format!("{name}.rs"));
                let file = if file.exists() { file } else { directory.join(name).join("mod.rs") };
                modules.push((name.to_owned(), file));
            }
            _ => is_test = false,
        }
    }
    modules
}

fn without_comments_and_tests(text: &str) -> String {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The first segment of a path, or of each path in a group: `a` for `a::b`, `a` and `c` for `{a::b, c::{d,
/// e}}`.
fn first_segments(path: &str) -> Vec<String> {
    let name = |path: &str| path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let Some(group) = path.strip_prefix('{') else { return vec![name(path)] };

    let mut depth = 0_i32;
    let mut names = Vec::new();
    let mut expects_path = true;
    for (at, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => expects_path = true,
            _ if expects_path && !character.is_whitespace() => {
                names.extend(group.get(at..).map(name));
                expects_path = false;
            }
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycle_in(files: &[(&str, &str)]) -> Option<Vec<String>> {
        cycle(write(files).path()).unwrap()
    }

    fn write(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join("src").join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    const LIB: (&str, &str) = ("lib.rs", "pub mod a;\nmod b;\npub(crate) mod c;\n");

    /// Checks the other crates from testkit, so that they do not need to depend on it.
    #[test]
    fn workspace_crates_have_no_import_cycle() {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let manifest = std::fs::read_to_string(workspace.join("Cargo.toml")).unwrap();
        let (_, rest) = manifest.split_once("\nmembers = [").unwrap();
        let (list, _) = rest.split_once(']').unwrap();
        let members: Vec<_> = list.split('"').skip(1).step_by(2).collect();
        assert!(members.contains(&"crates/testkit"), "{members:?}");

        let with_own_test = ["broker", "crates/config", "crates/controller", "operator"];
        for member in members.into_iter().filter(|member| !with_own_test.contains(member)) {
            assert_eq!(cycle(&workspace.join(member)).unwrap(), None, "{member}");
        }
    }

    #[test]
    fn reports_the_modules_of_a_cycle() {
        let acyclic =
            [LIB, ("a.rs", "use crate::{b::{X, Y}, c};"), ("b.rs", "fn f() { crate::c::g() }"), ("c.rs", "")];
        assert_eq!(cycle_in(&acyclic), None);

        let parent = ("c.rs", "mod deep;");
        let child = ("c/deep.rs", "use crate::{clock, a::Z};");
        assert_eq!(
            cycle_in(&[&acyclic[..3], &[parent, child]].concat()),
            Some(vec!["a".into(), "b".into(), "c".into()])
        );
    }

    #[test]
    fn a_cycle_within_a_module_is_found_through_relative_and_absolute_paths() {
        let within = |deep: &str| {
            let parent = ("m/mod.rs", "mod a;\nmod b;\n");
            let a = ("m/a.rs", "use super::{b::X, Y};");
            let root = write(&[parent, a, ("m/b/mod.rs", "mod deep;"), ("m/b/deep.rs", deep)]);
            cycle_within(root.path(), "m").unwrap()
        };

        assert_eq!(within("use super::a; use crate::a;"), None);
        for up in ["use super::super::a;", "use crate::m::a::Z;"] {
            assert_eq!(within(up), Some(vec!["a".into(), "b".into()]), "{up}");
        }
    }

    #[test]
    fn ignores_imports_in_comments_and_tests() {
        let c = "//! See [`crate::a`].\n#[cfg(test)]\nmod checks;\n#[cfg(test)]\nmod tests {\n    use crate::a;\n}\n";
        let files =
            [LIB, ("a.rs", "use crate::c;"), ("b/mod.rs", ""), ("c.rs", c), ("c/checks.rs", "use crate::a;")];
        assert_eq!(cycle_in(&files), None);
    }
}
