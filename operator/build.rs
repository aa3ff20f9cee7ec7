//! Shrinks the operator binary by packing its relative relocations (DT_RELR, glibc 2.36 or later), which
//! otherwise take 0.9 MB. Older linkers ignore the flag.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
