//! Builds a profile from its YAML or JSON. Most keys take one value or a list, so errors are worded
//! here: serde would only say that no variant matched.

use super::{
    Alternative, Condition, Decoding, Path, Pattern, Profile, Test, TextEncoding, TextRule, Year,
};
use cretoai_entry::json::steps;
use cretoai_types::Topic;
use jiff::tz::TimeZone;
use serde_json::{Map, Value};
use std::sync::Arc;

const KEYS: &str = "name, topics, events, columns, when, roots, empty, from, patterns, pairs, \
    decode, unwrap, program, yieldsToWrapper, zone, year, timeFormat, actor, action, outcome, \
    result, target, address, time or message";
/// Every path has a copy of all roots.
const MAX_ROOTS: usize = 12;
const MAX_ROOT_STEPS: usize = 48;
const MAX_ROOT_BYTES: usize = 1_024;
/// The pairs of logfmt.
const PAIRS: &str = r#"([\w.@/-]+)=(?:"((?:[^"\\]|\\.)*)"|(\S*))"#;

type Parsed<T> = Result<T, String>;

/// The elements of a list, or any other value alone.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn text(value: &Value) -> Parsed<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(format!("expected text, found {value}")),
    }
}

fn texts(value: &Value) -> Parsed<Vec<String>> {
    list(value).iter().map(text).collect()
}

fn mapping(value: &Value) -> Parsed<&Map<String, Value>> {
    value.as_object().ok_or_else(|| format!("expected KEY: VALUE, found {value}"))
}

fn text_pairs<'a>(
    pairs: impl Iterator<Item = (&'a String, &'a Value)>,
) -> Parsed<Vec<(String, String)>> {
    pairs.map(|(key, value)| Ok((key.clone(), text(value)?))).collect()
}

fn zone(value: &Value) -> Parsed<TimeZone> {
    cretoai_args::zone::parse(&text(value)?).map_err(|error| error.to_string())
}

fn year(value: &Value) -> Parsed<Year> {
    match text(value)?.as_str() {
        "recorded" => Ok(Year::Recorded),
        other => (other.parse().ok().filter(|year| (1970..=9999).contains(year)).map(Year::Fixed))
            .ok_or_else(|| format!("{other:?} is neither a year such as 2026 nor `recorded`")),
    }
}

fn text_encoding(value: &Value) -> Parsed<TextEncoding> {
    Ok(match text(value)?.as_str() {
        "hex" => TextEncoding::Hex,
        "bytes" => TextEncoding::Bytes,
        "base64" => TextEncoding::Base64,
        "backslash" => TextEncoding::Backslash,
        "quoted" => TextEncoding::Quoted,
        "octal" => TextEncoding::Octal,
        "xml" => TextEncoding::Xml,
        "csv" => TextEncoding::Csv,
        other => {
            let known = "hex, bytes, base64, backslash, quoted, octal, xml or csv";
            return Err(format!("{other:?} is no encoding; use {known}"));
        }
    })
}

fn pointer(path: &str) -> String {
    steps(path)
        .iter()
        .flat_map(|step| ["/".into(), step.replace('~', "~0").replace('/', "~1")])
        .collect()
}

fn check_results(alternatives: &[Alternative]) -> Parsed<()> {
    let mapped = alternatives.iter().flat_map(|one| one.map.iter().map(|(_, value)| value));
    let mut values = mapped.chain(alternatives.iter().flat_map(|one| &one.value));
    match values.find(|value| !["", "success", "failure", "denied"].contains(&value.as_str())) {
        Some(value) => Err(format!("{value:?} is not success, failure or denied")),
        None => Ok(()),
    }
}

#[derive(Default)]
struct Parser {
    is_shipped: bool,
    roots: Vec<Vec<String>>,
    patterns: Vec<Arc<Pattern>>,
}

impl Parser {
    fn path(&self, name: String) -> Parsed<Path> {
        if name.is_empty() || (name.contains(", ") && !name.starts_with('/')) {
            return Err(format!("{name:?} is not a path; write several as a list, [one, other]"));
        }
        let own = steps(&name);
        let rooted = self.roots.iter().map(|root| [&root[..], &own].concat());
        let steps: Vec<Vec<String>> = std::iter::once(own.clone()).chain(rooted).collect();
        let mut starts = super::NameFilter::EMPTY;
        steps.iter().flat_map(|steps| steps.first()).for_each(|step| starts.insert(step));
        Ok(Path { name, steps, starts, number: None })
    }

    fn paths(&self, value: &Value) -> Parsed<Vec<Path>> {
        texts(value)?.into_iter().map(|name| self.path(name)).collect()
    }

    /// A long pattern may be written as a list of pieces.
    fn pattern(&mut self, value: &Value) -> Parsed<Arc<Pattern>> {
        let pattern = Arc::new(Pattern::new(texts(value)?.concat(), self.is_shipped));
        self.patterns.push(Arc::clone(&pattern));
        Ok(pattern)
    }

    fn test(&mut self, value: &Value) -> Parsed<Test> {
        match value {
            Value::Bool(exists) => Ok(Test::Exists(*exists)),
            Value::Object(test) => match test.get("pattern").filter(|_| test.len() == 1) {
                Some(pattern) => self.pattern(pattern).map(Test::Matches),
                None => Err("use true, false, a value, a list of values or {pattern: ...}".into()),
            },
            _ => texts(value).map(Test::OneOf),
        }
    }

    fn condition(&mut self, value: &Value) -> Parsed<Condition> {
        let mut condition = Vec::new();
        for alternative in list(value) {
            let mut tests = Vec::new();
            for (name, test) in mapping(alternative)? {
                let test = self.test(test).map_err(|why| format!("{name}: {why}"))?;
                tests.push((self.path(name.clone())?, test));
            }
            // Most events fail at the first test for a value that they lack.
            tests.sort_by_key(|(_, test)| match test {
                Test::Exists(true) => 0,
                Test::OneOf(_) => 1,
                Test::Exists(false) => 2,
                Test::Matches(_) => 3,
            });
            condition.push(tests);
        }
        Ok(condition)
    }

    fn alternative(&mut self, value: &Value) -> Parsed<Alternative> {
        let mut parsed = Alternative::default();
        let Value::Object(keys) = value else {
            return Ok(Alternative { paths: self.paths(value)?, ..parsed });
        };
        for (key, value) in keys {
            match key.as_str() {
                "when" => parsed.when = self.condition(value)?,
                "path" => parsed.paths = self.paths(value)?,
                "join" => parsed.join = Some(text(value)?),
                "pattern" => parsed.pattern = Some(self.pattern(value)?),
                "map" => parsed.map = text_pairs(mapping(value)?.iter())?,
                "value" => parsed.value = Some(text(value)?),
                "also" => parsed.also = value.as_bool().ok_or("also is true or false")?,
                "zone" => parsed.zone = Some(zone(value)?),
                _ => {
                    let known = "path, when, join, pattern, map, value, also or zone";
                    return Err(format!("{key:?} is unknown; use {known}"));
                }
            }
        }
        parsed.map.sort_by_key(|(key, _)| (key.ends_with('*'), std::cmp::Reverse(key.len())));
        if parsed.paths.is_empty() && parsed.value.is_none() {
            return Err("an alternative needs a path or a value".into());
        }
        Ok(parsed)
    }

    fn field(&mut self, value: &Value) -> Parsed<Vec<Alternative>> {
        list(value).iter().map(|value| self.alternative(value)).collect()
    }

    fn decoding(&mut self, value: &Value) -> Parsed<Decoding> {
        let keys = mapping(value)?;
        let encoding =
            keys.get("as").ok_or("an item lacks its encoding; add one like `as: hex`")?;
        let (encoding, when, paths) = (text_encoding(encoding)?, Vec::new(), Vec::new());
        let mut parsed = Decoding { when, encoding, names: None, paths };
        for (key, value) in keys {
            match key.as_str() {
                "as" => {}
                "when" => parsed.when = self.condition(value)?,
                "names" => parsed.names = Some(self.pattern(value)?),
                "path" => parsed.paths = self.paths(value)?,
                _ => return Err(format!("{key:?} is unknown; use as, names, path or when")),
            }
        }
        if parsed.names.is_none() && parsed.paths.is_empty() {
            return Err("an item needs names or a path".into());
        }
        Ok(parsed)
    }

    fn text_rule(&mut self, value: &Value) -> Parsed<TextRule> {
        let Value::Object(keys) = value else { return Ok((self.pattern(value)?, Vec::new())) };
        let pattern = self.pattern(keys.get("pattern").ok_or("an item lacks its pattern")?)?;
        Ok((pattern, text_pairs(keys.iter().filter(|(key, _)| *key != "pattern"))?))
    }

    fn set(&mut self, profile: &mut Profile, key: &str, value: &Value) -> Parsed<()> {
        match key {
            "name" | "roots" => {}
            "topics" => {
                profile.topics = texts(value)?;
                if let Some(name) = profile.topics.iter().find(|name| Topic::new(*name).is_err()) {
                    return Err(format!("{name:?} is not the name of a topic"));
                }
            }
            "events" => profile.events = texts(value)?.iter().map(|path| pointer(path)).collect(),
            "columns" => profile.columns = texts(value)?,
            "when" => profile.when = self.condition(value)?,
            "empty" => profile.empty = texts(value)?,
            "from" => profile.from = self.paths(value)?,
            "patterns" => {
                let rules = list(value).iter().map(|rule| self.text_rule(rule));
                profile.patterns = rules.collect::<Parsed<_>>()?;
            }
            "pairs" if *value == false => {}
            "pairs" if *value == true => profile.pairs = Some(self.pattern(&PAIRS.into())?),
            "pairs" => profile.pairs = Some(self.pattern(value)?),
            "decode" => {
                let items = list(value).iter().map(|item| self.decoding(item));
                profile.decode = items.collect::<Parsed<_>>()?;
            }
            "unwrap" => profile.unwrap = self.field(value)?,
            "program" => profile.program = self.field(value)?,
            "yieldsToWrapper" => {
                profile.yields_to_wrapper = value.as_bool().ok_or("it is true or false")?;
            }
            "zone" => profile.clock.zone = Some(zone(value)?),
            "year" => profile.clock.year = Some(year(value)?),
            "timeFormat" => profile.clock.formats = texts(value)?,
            "actor" => profile.actor = self.field(value)?,
            "action" => profile.action = self.field(value)?,
            "outcome" => profile.outcome = self.field(value)?,
            "result" => {
                profile.result = self.field(value)?;
                check_results(&profile.result)?;
            }
            "target" => profile.target = self.field(value)?,
            "address" => profile.address = self.field(value)?,
            "time" => profile.time = self.field(value)?,
            "message" => profile.message = self.field(value)?,
            _ => return Err(format!("this key is unknown; use {KEYS}")),
        }
        Ok(())
    }
}

pub(super) fn profile(value: &Value, is_shipped: bool) -> Parsed<Profile> {
    let keys = mapping(value)?;
    let name = keys.get("name").and_then(|name| text(name).ok()).filter(|name| !name.is_empty());
    let name = name.ok_or("a profile has no name; add one such as `name: billing`")?;
    let failed = |key: &str, why: String| format!("profile {name}: {key}: {why}");
    let roots = keys.get("roots").map(texts).transpose().map_err(|why| failed("roots", why))?;
    let roots: Vec<_> = roots.iter().flatten().map(|root| steps(root)).collect();
    if roots.len() > MAX_ROOTS {
        return Err(failed("roots", format!("name at most {MAX_ROOTS}")));
    }
    let root_steps = || roots.iter().flatten().map(String::len);
    if root_steps().count() > MAX_ROOT_STEPS || root_steps().sum::<usize>() > MAX_ROOT_BYTES {
        let limit =
            format!("together they may have {MAX_ROOT_STEPS} steps and {MAX_ROOT_BYTES} bytes");
        return Err(failed("roots", limit));
    }
    let mut parser = Parser { is_shipped, roots, ..Parser::default() };
    let mut profile = Profile { name: name.clone(), json: value.to_string(), ..Profile::default() };
    for (key, value) in keys {
        parser.set(&mut profile, key, value).map_err(|why| failed(key, why))?;
    }
    Ok(Profile { all_patterns: parser.patterns, roots: parser.roots, ..profile })
}
