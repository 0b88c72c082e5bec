//! The program as a process of its own, with a log that nobody takes.

use cretoai_test_support::paths;
use rustix::pipe::fcntl_getpipe_size;
use std::{
    io::{Write, pipe},
    process::{Command, Stdio},
};

/// A Job that hangs would hold up all later backups.
#[test]
fn a_job_ends_with_its_result_although_nobody_takes_its_log() {
    for closed in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let result = folder.path().join("result");
        let (reader, mut log) = pipe().unwrap();
        let reader = (!closed).then_some(reader);
        if !closed {
            log.write_all(&vec![b'.'; fcntl_getpipe_size(&log).unwrap()]).unwrap();
        }
        let mut job = Command::new(paths::program("cretoai-backup"))
            .args(["list", "--bucket", "backups", "--result"])
            .arg(&result)
            .env_remove("AWS_ACCESS_KEY_ID")
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        assert_eq!(job.wait().unwrap().code(), Some(1), "closed: {closed}");
        let told = std::fs::read_to_string(&result).unwrap();
        assert!(told.contains("AWS_ACCESS_KEY_ID"), "{told}");
        drop(reader);
    }
}
