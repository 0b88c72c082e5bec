//! Adapts the node to a RocksDB that was built elsewhere (`ROCKSDB_LIB_DIR`).

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    let Ok(directory) = env::var("ROCKSDB_LIB_DIR") else { return };
    if env::var_os("ROCKSDB_STATIC").is_none() {
        // The binary then starts without LD_LIBRARY_PATH. In an image it is in /usr/bin, and the
        // libraries are in /usr/lib.
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}:$ORIGIN/../lib");
        if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
            println!(
                "cargo::warning=this node needs the shared RocksDB in {directory}; `make build` \
                 links a static one for production"
            );
        }
    }
}
