//! Tests of the module `process`.

use cretoai_e2e::process::{cpu_seconds, field, usage};

#[test]
fn the_use_of_a_process_is_read() {
    assert_eq!(
        cpu_seconds("7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 1 0 5 1 1"),
        Some(2.0)
    );
    assert_eq!(cpu_seconds("7 (a"), None);
    assert_eq!(field("VmHWM:\t  100 kB\nVmRSS:\t  42 kB\n", "VmRSS:"), 42);
    assert_eq!(field("", "VmRSS:"), 0);
    let own = usage(std::process::id());
    assert!(own.is_some_and(|own| own.resident > 0 && own.peak >= own.resident));
}
