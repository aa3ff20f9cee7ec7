//! Packs the binary's relative relocations if glibc supports that, and folds identical functions if the
//! toolchain bundles `lld`. Each saves 1 MB of image size.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// The first glibc version that supports packed relocations.
const MIN_GLIBC_FOR_PACKED_RELOCS: (u32, u32) = (2, 36);

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let is_native = |name| var(name).is_ok_and(|triple| triple == "x86_64-unknown-linux-gnu");
    if !is_native("HOST") || !is_native("TARGET") {
        return;
    }

    if glibc_version() >= Some(MIN_GLIBC_FOR_PACKED_RELOCS) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    if has_lld() == Some(true) {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}

/// Toolchains from Linux distributions link with GNU `ld`, which rejects `--icf`.
fn has_lld() -> Option<bool> {
    let output = Command::new(var("RUSTC").ok()?).args(["--print", "target-libdir"]).output().ok()?.stdout;
    Some(Path::new(String::from_utf8(output).ok()?.trim()).with_file_name("bin").join("gcc-ld").is_dir())
}

fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    let output = String::from_utf8(output).ok()?;
    let mut numbers = output.trim().strip_prefix("glibc ")?.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
