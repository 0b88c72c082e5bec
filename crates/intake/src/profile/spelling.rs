//! The generic names in any spelling, as `profiles/respelled.yaml` lists them.

use super::{NameFilter, Profile};
use std::sync::LazyLock;

/// The text of the profile whose names match without case and separators.
#[doc(hidden)]
pub const RESPELLED_PROFILE: &str = include_str!("../../profiles/respelled.yaml");

/// Appends a name in lower case and without separators, so that `Client IP` equals `client_ip`.
///
/// A leading underscore stays, because it marks a shipper's metadata: `_type` is not `type`.
#[doc(hidden)]
pub fn fold_name(name: &str, folded: &mut String) {
    let rest = name.trim_start_matches('_');
    folded.push_str(&name[..name.len() - rest.len()]);
    let letters = rest.chars().filter(|letter| !matches!(letter, '_' | '-' | '.' | ' '));
    folded.extend(letters.map(|letter| letter.to_ascii_lowercase()));
}

/// Returns that profile. Each of its paths keeps its name, and has one step: the folded name.
#[doc(hidden)]
#[must_use]
pub fn respelled_profile() -> &'static Profile {
    // A test checks that the file is valid.
    static PROFILE: LazyLock<Profile> = LazyLock::new(|| {
        let mut profiles = Profile::read_yaml(RESPELLED_PROFILE, true).into_iter().flatten();
        let mut profile = profiles.next().unwrap_or_default();
        for path in profile.paths_mut() {
            let mut folded = String::new();
            fold_name(&path.name, &mut folded);
            path.starts = NameFilter::EMPTY;
            path.starts.insert(&folded);
            path.steps = vec![vec![folded]];
        }
        profile
    });
    &PROFILE
}
