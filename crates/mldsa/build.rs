//! Compiles `src/mldsa87.c` with the sources of AWS-LC that lie in the crate `aws-lc-sys`.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

fn main() {
    let aws_lc = sources_of("aws-lc-sys");
    let module = aws_lc.join("aws-lc/crypto/fipsmodule");
    cc::Build::new()
        .file("src/mldsa87.c")
        // This is C23, by the name that Debian's cross compilers also accept.
        .std("gnu2x")
        .include("src")
        .include(module.join("ml_dsa"))
        .include(module.join("ml_dsa/mldsa"))
        // Its functions have the crate's version in their names.
        .include(aws_lc.join("generated-include"))
        .include(aws_lc.join("aws-lc/include"))
        .warnings(false)
        .compile("cretoai_mldsa87");
    // Cargo also runs this again for another version of AWS-LC: `aws-lc-sys` has a key `links`.
    println!("cargo:rerun-if-changed=src");
}

/// The source directory of a dependency, as this repository's lock file resolves it. A project that
/// depends on this crate has another lock file, so the dependency must be pinned with `=`.
fn sources_of(name: &str) -> PathBuf {
    let variable = |name| env::var(name).expect("cargo sets it");
    let output = Command::new(variable("CARGO"))
        .args(["metadata", "--format-version=1", "--locked", "--filter-platform"])
        .arg(variable("TARGET"))
        .output()
        .expect("cargo can be started");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo metadata failed: {errors}");
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    let packages = metadata["packages"].as_array().expect("it lists packages");
    let package = packages.iter().find(|package| package["name"] == name);
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    let manifest = manifest.expect("the crate is a dependency");
    Path::new(manifest).parent().expect("a manifest lies in a folder").to_owned()
}
