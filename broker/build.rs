//! Makes the binary smaller where the linker and the C library allow it.

use std::{
    env,
    io::Write,
    process::{Command, Stdio},
};

const FIRST_GLIBC_MINOR: u32 = 36;
/// Keeps one of several functions with the same code, such as the sort in every `collect` into a `BTreeMap`. GNU ld cannot.
const FOLD_FUNCTIONS: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("HOST") != env::var("TARGET") {
        return;
    }
    // A compressed relocation table saves half a megabyte.
    if glibc_minor() >= Some(FIRST_GLIBC_MINOR) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") && links_with(FOLD_FUNCTIONS) == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD_FUNCTIONS}");
    }
}

/// Whether an empty program can be linked with this argument.
fn links_with(argument: &str) -> Option<bool> {
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.args(["-", "--out-dir"]).arg(env::var_os("OUT_DIR")?).arg(format!("-Clink-arg={argument}"));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split('\x1f').filter(|flag| !flag.is_empty()));

    let mut running = rustc.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    running.stdin.take()?.write_all(b"fn main() {}").ok()?;
    Some(running.wait().ok()?.success())
}

fn glibc_minor() -> Option<u32> {
    let version = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    String::from_utf8(version).ok()?.trim().strip_prefix("glibc 2.")?.parse().ok()
}
