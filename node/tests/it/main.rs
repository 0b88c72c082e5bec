//! The node on its real parts, in one binary: RocksDB and AWS-LC are linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod backfill;
#[cfg(feature = "external-tools")]
mod backup;
mod catch_up;
#[cfg(feature = "external-tools")]
mod cli;
mod cluster;
mod config;
mod conformance;
mod crash;
mod damage;
mod discovery;
mod epochs;
mod erasure;
mod erasure_plans;
mod evidence;
mod http;
mod http_limits;
mod http_outcomes;
mod inherit;
mod init;
mod intake;
mod largest;
mod load;
mod members;
mod memory;
mod migration;
mod nat;
mod power_loss;
mod process;
mod protocol;
mod pruned;
mod records;
#[cfg(feature = "external-tools")]
mod relay;
mod restored;
mod sealed;
mod traces;
mod transfer;
mod transport;

/// Loopback addresses that no other test process uses. They follow from the process id.
fn host(test: u8, node: u8) -> String {
    let pid = std::process::id();
    format!("127.{}.{}.{}", 64 + pid % 64, pid / 64 % 256, u16::from(test) * 8 + u16::from(node))
}

/// Under `cargo test` all tests share one process, whose soft limit is often 1,024 open files.
fn raise_file_limit() {
    if let Err(error) = cretoai_serve::raise_file_limit() {
        eprintln!("{error}");
    }
}
