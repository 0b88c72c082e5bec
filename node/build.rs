//! Sets the run path of the binary when it is linked with a shared RocksDB (`ROCKSDB_LIB_DIR`
//! without `ROCKSDB_STATIC`), so that it starts without `LD_LIBRARY_PATH`.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if let (Ok(directory), None) = (env::var("ROCKSDB_LIB_DIR"), env::var_os("ROCKSDB_STATIC")) {
        // In an image the binary is in /usr/bin, and the libraries are in /usr/lib.
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}:$ORIGIN/../lib");
    }
}
