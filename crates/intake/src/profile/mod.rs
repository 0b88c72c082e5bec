//! Source profiles: data files that say how to recognize a log source, and where its events have
//! their fields. `docs/reference/profiles.md` has the format, and `cretoai-search` evaluates it.

mod names;
mod parse;
mod pattern;
mod spelling;
mod yaml;

pub use names::NameFilter;
pub use pattern::{Compiled, Pattern};
#[doc(hidden)]
pub use spelling::{RESPELLED_PROFILE, fold_name, respelled_profile};

use cretoai_args::encoding::decode_text;
use jiff::tz::TimeZone;
use pattern::MAX_OWN_SIZE;
use std::{
    fmt,
    sync::{Arc, LazyLock},
};

/// A search carries a server's own profiles in its query, and a request's head has 32 KiB.
const MAX_OWN_BYTES: usize = 8 << 10;
/// Any reader may send profiles, so the work of compiling them is bounded.
const MAX_OWN_PATTERNS: usize = 64;

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../profiles/", $name, ".yaml")))),*]
    };
}

/// The names and texts of the shipped files, in the order in which they are tried.
pub const SHIPPED_PROFILES: &[(&str, &str)] = files!(
    "kubernetes" "cloudtrail" "gcp" "entra" "azure-activity" "microsoft-365" "azure-devops"
    "google-workspace" "okta" "gitlab" "github" "vault" "keycloak" "minio" "ocsf" "windows"
    "pgaudit" "journald" "ecs" "sentinel" "cloudwatch" "syslog" "auditd" "sshd" "sudo" "su" "doas"
    "access-log" "cef" "fortigate" "1password" "slack" "teleport" "mysql" "mariadb"
    "salesforce" "snowflake" "logfmt" "generic"
);

/// The text of the alternatives that end the actor, action and outcome of shipped profiles.
pub const FALLBACK_PROFILE: &str = include_str!("../../profiles/fallback.yaml");

fn with_fallback(mut profile: Profile, fallbacks: &[Profile]) -> Profile {
    // The first has a fixed schema, and the second has these names already.
    let is_complete = ["kubernetes", "generic"].contains(&profile.name.as_str());
    if !is_complete && profile.patterns.is_empty() {
        for fallback in fallbacks {
            profile.actor.extend_from_slice(&fallback.actor);
            profile.action.extend_from_slice(&fallback.action);
            profile.outcome.extend_from_slice(&fallback.outcome);
        }
    }
    profile
}

/// The shipped profiles, in the order in which they are tried. The last recognizes every event.
#[must_use]
pub fn shipped_profiles() -> &'static [Profile] {
    // A test checks that every file is valid.
    static ALL: LazyLock<Vec<Profile>> = LazyLock::new(|| {
        let files = SHIPPED_PROFILES.iter().flat_map(|(_, text)| Profile::read_yaml(text, true));
        let fallbacks: Vec<_> =
            Profile::from_yaml(FALLBACK_PROFILE).into_iter().flatten().collect();
        let mut all: Vec<_> =
            files.flatten().map(|profile| with_fallback(profile, &fallbacks)).collect();
        for (number, path) in all.iter_mut().flat_map(Profile::paths_mut).enumerate() {
            path.number = Some(number);
        }
        all
    });
    &ALL
}

/// A place in an event.
#[derive(Clone, Debug)]
pub struct Path {
    /// The path as it is written, which is also the name of a captured value.
    pub name: String,
    /// Its steps from the top of the event, and from each of the profile's roots.
    pub steps: Vec<Vec<String>>,
    /// The first of each of those steps.
    pub starts: NameFilter,
    /// Its position among the paths of all shipped profiles. Those of other profiles have none.
    pub number: Option<usize>,
}

/// What a condition demands of the values at a path.
#[derive(Clone, Debug)]
pub enum Test {
    /// That there is one, or that there is none.
    Exists(bool),
    /// That one is among these.
    OneOf(Vec<String>),
    /// That one contains a match.
    Matches(Arc<Pattern>),
}

/// Holds if it is empty, or if all tests of one alternative pass.
pub type Condition = Vec<Vec<(Path, Test)>>;

/// One way to obtain a field. The first alternative that yields a value counts.
#[derive(Clone, Debug, Default)]
pub struct Alternative {
    /// When it applies.
    pub when: Condition,
    /// The first that has a value counts. For an actor, each is an identifier.
    pub paths: Vec<Path>,
    /// Joins the values of all paths.
    pub join: Option<String>,
    /// Keeps the first group of its match, or all of the match.
    pub pattern: Option<Arc<Pattern>>,
    /// Replaces values, in any case. A key that ends in `*` is a prefix. Longer keys come first.
    pub map: Vec<(String, String)>,
    /// A constant, in which `{}` stands for the value at `paths`. An empty one ends the search.
    pub value: Option<String>,
    /// Whether it adds an identifier to those of the actor that another alternative has found. For
    /// an action, it adds all values at its paths.
    pub also: bool,
    /// The zone of a time without an offset.
    pub zone: Option<TimeZone>,
}

/// A form in which a source writes text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextEncoding {
    /// Upper-case hexadecimal digits without quotes.
    Hex,
    /// A JSON array of bytes.
    Bytes,
    /// Base64 with padding.
    Base64,
    /// Escapes such as `\n`, `\x22` and `\303`.
    Backslash,
    /// The same escapes, but only between double quotes.
    Quoted,
    /// Control characters and the space as `#` and three octal digits.
    Octal,
    /// The entity and character references of XML.
    Xml,
    /// Doubled quotes.
    Csv,
}

/// Where a source has encoded text, and how.
#[derive(Clone, Debug)]
pub struct Decoding {
    /// When it applies.
    pub when: Condition,
    /// The encoding.
    pub encoding: TextEncoding,
    /// The groups and pairs whose values are replaced by the decoded text. For
    /// [`TextEncoding::Bytes`], it selects members instead.
    pub names: Option<Arc<Pattern>>,
    /// The values that stay as they are, and whose decoded text only adds words.
    pub paths: Vec<Path>,
}

/// The year of a time that names none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Year {
    /// This one.
    Fixed(i16),
    /// The latest in which the event precedes its record.
    Recorded,
}

/// What a source leaves out of its times.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    /// The zone of times without an offset.
    pub zone: Option<TimeZone>,
    /// The year of times without one.
    pub year: Option<Year>,
    /// Further formats, as for `strptime`.
    pub formats: Vec<String>,
}

/// A pattern for text, and the values that its match adds to those of its named groups.
pub type TextRule = (Arc<Pattern>, Vec<(String, String)>);

/// The description of one form of a source's events.
#[derive(Debug, Default)]
pub struct Profile {
    /// The name of the source.
    pub name: String,
    /// The topics to which it applies. None means all.
    pub topics: Vec<String>,
    /// JSON Pointers to the array of events in a document that wraps several.
    pub events: Vec<String>,
    /// The columns of CSV without a header.
    pub columns: Vec<String>,
    /// Recognizes an event.
    pub when: Condition,
    /// The steps of the paths under which every other path is also tried.
    pub roots: Vec<Vec<String>>,
    /// Placeholders that stand for no value.
    pub empty: Vec<String>,
    /// Where the text for `patterns` and `pairs` is.
    pub from: Vec<Path>,
    /// If there are any, one of them must match.
    pub patterns: Vec<TextRule>,
    /// Finds names and values in the group `rest`, or else in the text.
    pub pairs: Option<Arc<Pattern>>,
    /// The text that the source encodes.
    pub decode: Vec<Decoding>,
    /// Where a shipper has put the event proper.
    pub unwrap: Vec<Alternative>,
    /// The program that logged the unwrapped text.
    pub program: Vec<Alternative>,
    /// Whether the fields of a wrapper around the event take precedence, if it has any.
    pub yields_to_wrapper: bool,
    /// How to read its times.
    pub clock: Clock,
    /// Who acted.
    pub actor: Vec<Alternative>,
    /// What they did.
    pub action: Vec<Alternative>,
    /// How it ended, in the source's words.
    pub outcome: Vec<Alternative>,
    /// How it ended: `success`, `failure` or `denied`.
    pub result: Vec<Alternative>,
    /// What they acted on.
    pub target: Vec<Alternative>,
    /// From where.
    pub address: Vec<Alternative>,
    /// When.
    pub time: Vec<Alternative>,
    /// The text to show in a list.
    pub message: Vec<Alternative>,
    all_patterns: Vec<Arc<Pattern>>,
    json: String,
}

impl PartialEq for Profile {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl Eq for Profile {}

/// The profile as JSON on one line, which [`Profile::from_json`] reads.
impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.json)
    }
}

impl Profile {
    /// Reads the profiles of a YAML text: each document is one, or a list of them.
    ///
    /// # Errors
    /// A message that names the profile, the key and the fix.
    pub fn from_yaml(text: &str) -> Result<Vec<Self>, String> {
        Self::read_yaml(text, false)
    }

    fn read_yaml(text: &str, is_shipped: bool) -> Result<Vec<Self>, String> {
        let documents =
            yaml::documents(text).map_err(|error| format!("it is not valid YAML: {error}"))?;
        let values = documents.iter().filter(|document| !document.is_null()).flat_map(parse::list);
        let profiles = values.map(|value| parse::profile(value, is_shipped));
        let profiles = profiles.collect::<Result<Vec<_>, _>>()?;
        if profiles.is_empty() { Err("it holds no profile".into()) } else { Ok(profiles) }
    }

    /// Reads one profile as a query carries it.
    ///
    /// # Errors
    /// As [`Self::from_yaml`].
    pub fn from_json(text: &str) -> Result<Self, String> {
        let value = serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        parse::profile(&value, false)
    }

    /// Reads the profiles of a request. Their size is checked before their paths are expanded.
    ///
    /// # Errors
    /// A message that names the limit or the mistake.
    pub fn from_request(texts: &[String]) -> Result<Vec<Arc<Self>>, String> {
        let values = texts.iter().map(|text| serde_json::from_str(text));
        let values: Vec<serde_json::Value> =
            values.collect::<Result<_, _>>().map_err(|error| format!("not JSON: {error}"))?;
        let bytes: usize = values.iter().map(|value| value.to_string().len()).sum();
        if bytes > MAX_OWN_BYTES {
            return Err(format!(
                "the profiles have {bytes} bytes as JSON; together they may have {MAX_OWN_BYTES}"
            ));
        }
        values.iter().map(|value| parse::profile(value, false).map(Arc::new)).collect()
    }

    /// Reads the profiles of some files, and checks them together.
    ///
    /// # Errors
    /// A message that names the file.
    pub fn from_files(files: &[std::path::PathBuf]) -> Result<Vec<Arc<Self>>, String> {
        let mut profiles = Vec::new();
        for file in files {
            let read = || {
                let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
                let text = decode_text(&bytes).map_err(|error| error.to_string())?;
                Self::from_yaml(&text)
            };
            let read = read().map_err(|why| format!("{}: {why}", file.display()))?;
            profiles.extend(read.into_iter().map(Arc::new));
        }
        Self::check_all(&profiles).map(|()| profiles)
    }

    /// Checks the limits of a server's own profiles, and compiles their patterns.
    ///
    /// # Errors
    /// A message that names the limit or the pattern.
    pub fn check_all(profiles: &[Arc<Self>]) -> Result<(), String> {
        let bytes: usize = profiles.iter().map(|profile| profile.json.len()).sum();
        let patterns: usize = profiles.iter().map(|profile| profile.all_patterns.len()).sum();
        if bytes > MAX_OWN_BYTES || patterns > MAX_OWN_PATTERNS {
            return Err(format!(
                "the profiles have {bytes} bytes as JSON and {patterns} patterns; together they \
                 may have {MAX_OWN_BYTES} and {MAX_OWN_PATTERNS}"
            ));
        }
        let mut size = 0;
        for profile in profiles {
            for pattern in &profile.all_patterns {
                let failed = |why| format!("profile {}: {why}", profile.name);
                size += pattern.compiled().map_err(failed)?.size;
                if size > MAX_OWN_SIZE {
                    return Err(failed(
                        "the patterns are too large together; use fewer groups and repetitions",
                    ));
                }
            }
        }
        Ok(())
    }

    fn paths_mut(&mut self) -> impl Iterator<Item = &mut Path> {
        fn tested(condition: &mut Condition) -> impl Iterator<Item = &mut Path> {
            condition.iter_mut().flatten().map(|(path, _)| path)
        }
        let Self { actor, action, outcome, result, target, address, time, message, .. } = self;
        [actor, action, outcome, result, target, address, time, message]
            .into_iter()
            .chain([&mut self.unwrap, &mut self.program])
            .flatten()
            .flat_map(|Alternative { when, paths, .. }| tested(when).chain(paths))
            .chain(tested(&mut self.when))
            .chain(&mut self.from)
            .chain(
                self.decode.iter_mut().flat_map(|one| tested(&mut one.when).chain(&mut one.paths)),
            )
    }

    /// Whether it may find text in an event that the event does not have literally.
    #[must_use]
    pub const fn adds_text(&self) -> bool {
        !self.unwrap.is_empty() || !self.decode.is_empty()
    }

    /// Whether it may find paths in an event that are no members of the event as it is stored.
    #[must_use]
    pub const fn adds_paths(&self) -> bool {
        self.adds_text() || !self.patterns.is_empty() || self.pairs.is_some()
    }

    /// Whether it is tried on the events of a topic.
    #[must_use]
    pub fn applies_to(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|own| own == topic)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn shipped_files_are_valid_and_survive_a_query() {
        for (name, text) in SHIPPED_PROFILES.iter().chain(&[("respelled", RESPELLED_PROFILE)]) {
            for profile in Profile::from_yaml(text).map_err(|why| format!("{name}: {why}")).unwrap()
            {
                profile.all_patterns.iter().for_each(|own| assert!(own.compiled().is_ok()));
                assert_eq!(profile.name, *name);
                assert_eq!(Profile::from_json(&profile.to_string()).unwrap(), profile);
            }
        }
    }

    #[test]
    fn mistake_is_refused_with_its_key() {
        let check = |text: &str| {
            let profiles = Profile::from_yaml(text)?.into_iter().map(Arc::new);
            Profile::check_all(&profiles.collect::<Vec<_>>())
        };
        let long = format!("name: a\nactor: {}", "x".repeat(MAX_OWN_BYTES));
        let patterns = |text: &str, count| {
            format!("name: a\npatterns: [{}]", format!("'{text}',").repeat(count))
        };
        for (text, expected) in [
            (&*patterns("a{1,2000}", 64), "too large together"),
            (&patterns(&"(a?)".repeat(1_000), 1), "too large"),
            (&patterns("((a{999}){999}){999}", 1), "too large"),
            (&patterns(&format!("(?iu){}", "\\p{Any}".repeat(65)), 1), "Unicode"),
            (&format!("name: a\nroots: a{}", ".a".repeat(99)), "roots"),
            ("", "no profile"),
            ("actor: user", "name"),
            ("name: a\nacter: user", "acter"),
            ("name: a\nactor: {pth: user}", "pth"),
            ("name: a\nactor:", "actor"),
            ("name: a\nactor: user, login", "list"),
            ("name: a\nzone: Berlin", "zone"),
            ("name: a\nyear: 24", "year"),
            ("name: a\ndecode: {path: x, as: rot13}", "rot13"),
            ("name: a\ndecode: {as: hex}", "names or a path"),
            ("name: a\nresult: {path: code, map: {'0': fine}}", "fine"),
            ("name: a\nwhen: {kind: {regex: x}}", "kind"),
            ("name: a\npatterns: ['(']", "unclosed group"),
            ("name: a\nactor: x\nactor: y", "YAML"),
            (&long, "together"),
        ] {
            let error = check(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
