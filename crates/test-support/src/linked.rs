//! The crates that a package is linked with, as cargo lists them.

use std::{collections::BTreeSet, process::Command};

/// All crates that may be linked into the objects and the engine: a hash, an encoding, errors, and
/// their dependencies. A crate is added here only after somebody has checked that it does no I/O.
const ALLOWED: &[&str] = &[
    "arrayvec",
    "blake3",
    "borsh",
    "cfg-if",
    "constant_time_eq",
    "cpufeatures",
    "libc",
    "thiserror",
];

/// Asserts that `package` is linked with nothing but allowed crates and `own` crates of this
/// workspace.
pub fn assert_linked_with_allowed_crates_alone(package: &str, own: &[&str]) {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--package", package, "--prefix", "none"])
        .args(["--edges", "normal,no-proc-macro", "--format", "{p}", "--color", "never"])
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let text = String::from_utf8(tree.stdout).unwrap();
    let linked: BTreeSet<&str> =
        text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    for expected in ["blake3", "borsh"].iter().chain(own) {
        assert!(linked.contains(expected), "cargo tree was not understood:\n{text}");
    }
    let strangers: Vec<_> =
        linked.iter().filter(|name| !ALLOWED.contains(name) && !own.contains(name)).collect();
    assert!(strangers.is_empty(), "{strangers:?} would be linked into {package}:\n{text}");
}
