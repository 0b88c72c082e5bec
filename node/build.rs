//! Adapts the node to a RocksDB that was built elsewhere (`ROCKSDB_LIB_DIR`).

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    println!("cargo::rustc-check-cfg=cfg(static_rocksdb)");
    let Ok(directory) = env::var("ROCKSDB_LIB_DIR") else { return };
    if env::var_os("ROCKSDB_STATIC").is_some() {
        println!("cargo::rustc-cfg=static_rocksdb");
    } else {
        // The binary then starts without LD_LIBRARY_PATH. In an image it is in /usr/bin, and the
        // libraries are in /usr/lib.
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}:$ORIGIN/../lib");
    }
}
