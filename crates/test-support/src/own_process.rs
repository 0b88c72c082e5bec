//! Isolation for unit tests that depend on process-wide state. `cargo test` runs all tests of a
//! binary in one process.

use std::{env, process::Command, thread};

/// Set in the child process.
const CHILD: &str = "CRETO_TEST_CHILD";

/// Runs `test`, the body of the calling test, in a child process that runs no other test.
pub fn in_own_process(test: impl FnOnce()) {
    if env::var_os(CHILD).is_some() {
        return test();
    }
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
}
