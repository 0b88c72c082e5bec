//! The engine is a pure state machine: neither its dependencies nor its source reach a clock, a
//! thread, a socket, a disk or a source of randomness.

use cretoai_test_support::linked;

use std::path::{Path, PathBuf};

/// Names that the source may not contain: clocks, threads, sockets, files, the process, randomness,
/// and asynchrony.
const FORBIDDEN: &[&str] = &[
    "std::thread",
    "thread::spawn",
    "Instant",
    "SystemTime",
    "std::net",
    "TcpStream",
    "UdpSocket",
    "std::fs",
    "File::",
    "std::env",
    "std::process",
    "std::sync::mpsc",
    "Mutex",
    "RwLock",
    "Condvar",
    "Atomic",
    "RandomState",
    "async fn",
    "async move",
    ".await",
    "println!",
    "eprintln!",
    "dbg!",
    "extern crate",
    "unsafe",
];

#[test]
fn the_engine_is_linked_with_nothing_that_does_io() {
    let own = ["cretoai-consensus", "cretoai-types"];
    linked::assert_linked_with_allowed_crates_alone("cretoai-consensus", &own);
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn the_source_names_no_clock_thread_socket_or_file() {
    let mut files = Vec::new();
    sources(Path::new("src"), &mut files);
    sources(Path::new("../types/src"), &mut files);
    assert!(files.len() > 20, "only {} source files were found", files.len());
    let mut found = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        for (number, line) in (1..).zip(text.lines()) {
            let code = line.split("//").next().unwrap_or_default();
            for word in FORBIDDEN.iter().filter(|word| code.contains(**word)) {
                found.push(format!("{}:{number}: {word}: {}", file.display(), line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
