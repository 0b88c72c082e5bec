//! The only target of this package, which is never built; see `Cargo.toml`.

fn main() {}
