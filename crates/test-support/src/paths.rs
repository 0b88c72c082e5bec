//! The paths of programs and files, as cargo and nextest give them to a running test.
//!
//! `env!` would compile the path of one clone into the test, and every other clone would have to
//! compile that test again; see `scripts/build/dependencies`.

/// Returns the absolute path of a program that the package under test builds.
pub fn program(name: &str) -> String {
    variable(&format!("CARGO_BIN_EXE_{name}"))
}

/// Makes a path absolute that is relative to the directory of the package under test.
pub fn from_package(relative: &str) -> String {
    format!("{}/{relative}", variable("CARGO_MANIFEST_DIR"))
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|error| panic!("{name}: {error}; run this test with cargo"))
}
