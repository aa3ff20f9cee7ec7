//! The text of `--version`.
//!
//! A build script that watched git would recompile its whole package after each commit. A macro runs only
//! when its caller is compiled anyway, so a binary reports the commit at which it was last compiled.

use std::path::Path;
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to a `&'static str` such as `1.2.3 (commit 0123456789ab)`. The variable `OTTLA_COMMIT` overrides
/// the commit, and `OTTLA_BUILD` adds a description of the build after it, such as its PGO profile.
///
/// Call it only in a binary crate. A library is not recompiled when the code that uses it changes, so its
/// commit would be wrong.
#[proc_macro]
pub fn with_commit(_input: TokenStream) -> TokenStream {
    let commit = commit().unwrap_or_else(|| "unknown".to_owned());
    let build = std::env::var("OTTLA_BUILD").unwrap_or_default();
    let separator = if build.is_empty() { "" } else { ", " };
    let text = format!("{} (commit {commit}{separator}{build})", env!("CARGO_PKG_VERSION"));

    // `option_env!` makes Cargo recompile the caller when a variable changes.
    let variables = r#"[option_env!("OTTLA_COMMIT"), option_env!("OTTLA_BUILD")]"#;
    let code = format!("{{ const _: [Option<&str>; 2] = {variables}; {text:?} }}");
    code.parse().expect("the debug format of a string is a valid literal")
}

fn commit() -> Option<String> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR")?;
    let workspace =
        Path::new(&package).ancestors().find(|directory| directory.join("Cargo.lock").exists())?;

    let output = Command::new("bash").arg(workspace.join("tools/commit.sh")).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
