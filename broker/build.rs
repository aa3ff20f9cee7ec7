//! Packs the program's relocations where the C library can load that. It saves 1 MB of image and of memory.

use std::env::var;
use std::process::Command;

/// The first glibc that can.
const PACKED_FROM: (u32, u32) = (2, 36);

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_native = |name| var(name).is_ok_and(|it| it == "x86_64-unknown-linux-gnu");
    if is_native("HOST") && is_native("TARGET") && glibc() >= Some(PACKED_FROM) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}

fn glibc() -> Option<(u32, u32)> {
    let said = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    let said = String::from_utf8(said).ok()?;
    let mut numbers = said.trim().strip_prefix("glibc ")?.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
