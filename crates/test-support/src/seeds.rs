//! Seeds for the tests that explore random histories.
//!
//! Seeds derive from a hash of the sources under test. The same sources always get the same seeds,
//! so a failure can be reproduced, and every change is tested on new ones.
//!
//! | Variable | Effect |
//! |---|---|
//! | `CRETO_TIER=2` | runs the seeds that the first tier leaves out |
//! | `CRETO_SEED` | replaces the first seed |
//! | `CRETO_SEEDS` | replaces the number of seeds |

use std::{
    collections::BTreeSet,
    env, fs,
    ops::Range,
    path::{Path, PathBuf},
    thread,
};

/// The seeds of one test. Prints a replay command if the test panics during the iteration.
pub struct Seeds {
    remaining: Range<u64>,
    current: Option<u64>,
}

/// Returns `few` seeds, or in the second tier the rest of `all`.
///
/// The test's name must end with `_explored`, which is how the second tier selects it.
pub fn seeds(few: u64, all: u64) -> Seeds {
    let thread = thread::current();
    let test = thread.name().unwrap_or_default();
    assert!(test.ends_with("_explored"), "{test} would miss the second tier; append _explored");
    let (skipped, count) = if is_second_tier() { (few, all - few) } else { (0, few) };
    let first = number("CRETO_SEED").unwrap_or_else(|| {
        let package = env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        source_hash(workspace, Path::new(&package)) + skipped
    });
    Seeds { remaining: first..first + number("CRETO_SEEDS").unwrap_or(count), current: None }
}

fn is_second_tier() -> bool {
    number("CRETO_TIER") == Some(2)
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.current = self.remaining.next();
        self.current
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.remaining.size_hint()
    }
}

impl ExactSizeIterator for Seeds {}

impl Drop for Seeds {
    fn drop(&mut self) {
        if let Some(seed) = self.current.filter(|_| thread::panicking()) {
            eprintln!(
                "replay: CRETO_SEED={seed} CRETO_SEEDS=1 scripts/cargo nextest run --workspace \
                 --features external-tools {}",
                thread::current().name().unwrap_or_default()
            );
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}; set it to a number")))
}

/// Hashes the Rust sources of a package and of its transitive dependencies in the workspace.
fn source_hash(workspace: &Path, package: &Path) -> u64 {
    let members = fs::read_to_string(workspace.join("Cargo.toml")).unwrap();
    let (mut pending, mut packages) = (vec![package.to_owned()], BTreeSet::new());
    while let Some(package) = pending.pop() {
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        if packages.insert(package) {
            let paths = dependencies(&manifest).filter_map(|name| path_of(&members, name));
            pending.extend(paths.map(|path| workspace.join(path)));
        }
    }
    let mut hasher = blake3::Hasher::new();
    for file in packages.iter().flat_map(|package| rust_files(&package.join("src"))) {
        hasher.update(&fs::read(file).unwrap());
    }
    // 32 bits leave room for the arithmetic that tests do on a seed.
    u32::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().unwrap()).into()
}

fn dependencies(manifest: &str) -> impl Iterator<Item = &str> {
    let table = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    table.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split(['.', ' ']).next())
}

fn path_of<'a>(members: &'a str, name: &str) -> Option<&'a str> {
    members.split_once(&format!("\n{name} = {{ path = \""))?.1.split('"').next()
}

fn rust_files(directory: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.insert(path);
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_with(changed: &str) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let member = |name: &str| format!("\n{name} = {{ path = \"{name}\" }}");
        let members = ["app", "direct", "indirect", "helper"].map(member).concat();
        fs::write(root.path().join("Cargo.toml"), members).unwrap();
        for (name, manifest) in [
            ("app", "[dependencies]\ndirect.workspace = true\n[dev-dependencies]\nhelper = {}"),
            ("direct", "[dependencies]\nserde = \"1\"\nindirect = { workspace = true }"),
            ("indirect", ""),
            ("helper", ""),
        ] {
            let package = root.path().join(name);
            fs::create_dir_all(package.join("src/module")).unwrap();
            fs::write(package.join("Cargo.toml"), manifest).unwrap();
            let source = if name == changed { "changed" } else { name };
            fs::write(package.join("src/module/mod.rs"), source).unwrap();
        }
        source_hash(root.path(), &root.path().join("app"))
    }

    #[test]
    fn hash_changes_with_the_sources_under_test_and_with_nothing_else() {
        let unchanged = hash_with("");
        for package in ["app", "direct", "indirect"] {
            assert_ne!(hash_with(package), unchanged, "{package}");
        }
        assert_eq!(hash_with("helper"), unchanged);
    }
}
