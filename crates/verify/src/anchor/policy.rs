//! The C2SP `tlog-policy` file: a log, its witnesses, and which of them make a quorum.

use super::VerifierKey;
use crate::{
    Error,
    record::{number, sha256},
};
use cretoai_args::encoding::decode_text_lossy;
use cretoai_types::Hash;
use std::ops::Range;

/// A witness of the anchor log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Witness {
    /// The key of its cosignatures.
    pub key: VerifierKey,
    /// The URL before `/add-checkpoint`.
    pub url: Option<String>,
}

impl Witness {
    /// Parses a key. A plain Ed25519 key, as many witnesses publish, stands for its cosignatures.
    ///
    /// # Errors
    /// The text is not a key.
    pub fn new(key: &str, url: Option<&str>) -> Result<Self, &'static str> {
        let key: VerifierKey = key.parse()?;
        let key = VerifierKey::new(key.name(), VerifierKey::ED25519, &key.public).unwrap_or(key);
        Ok(Self { key, url: url.map(str::to_owned) })
    }
}

/// A witness by its position, or a threshold of earlier rules.
#[derive(Clone, Debug)]
enum Rule {
    Witness(usize),
    Group(usize, Vec<usize>),
}

/// A policy with exactly one log, because two logs can hold two histories.
#[derive(Clone, Debug)]
pub struct Policy {
    pub(crate) log: VerifierKey,
    /// The time for which `log` vouches, in Unix milliseconds.
    pub(crate) window: Range<u64>,
    /// The label of the file's own log, which a later origin may have replaced.
    pub(crate) first_log: String,
    pub(crate) witnesses: Vec<Witness>,
    /// The hash of the file.
    pub(crate) sha256: Hash,
    /// The last one is the quorum.
    rules: Vec<Rule>,
}

#[derive(Default)]
struct Parser<'a> {
    log: Option<VerifierKey>,
    witnesses: Vec<Witness>,
    names: Vec<&'a str>,
    rules: Vec<Rule>,
    members: Vec<usize>,
    quorum: Option<usize>,
}

impl<'a> Parser<'a> {
    fn find(&self, name: &str) -> Result<usize, &'static str> {
        self.names.iter().position(|it| *it == name).ok_or("it names no earlier witness or group")
    }

    fn define(&mut self, name: &'a str, rule: Rule) -> Result<(), &'static str> {
        require(name != "none" && !self.names.contains(&name), "the name is taken")?;
        self.names.push(name);
        self.rules.push(rule);
        Ok(())
    }

    fn line(&mut self, words: &[&'a str]) -> Result<(), &'static str> {
        match words {
            [] => Ok(()),
            [first, ..] if first.starts_with('#') => Ok(()),
            ["log", key] | ["log", key, _] => {
                let key: VerifierKey = key.parse()?;
                require(key.kind == VerifierKey::LOG, "this is a witness's key")?;
                require(self.log.replace(key).is_none(), "a second log could hold a second history")
            }
            ["witness", name, key] | ["witness", name, key, _] => {
                let new = Witness::new(key, words.get(3).copied())?;
                let is_new = self.witnesses.iter().all(|it| it.key.public != new.key.public);
                require(is_new, "the key is there twice")?;
                self.witnesses.push(new);
                self.define(name, Rule::Witness(self.witnesses.len() - 1))
            }
            ["group", name, threshold, names @ ..] => {
                let start = self.members.len();
                for name in names {
                    let member = self.find(name)?;
                    require(!self.members.contains(&member), "a member is listed twice")?;
                    self.members.push(member);
                }
                let threshold = match *threshold {
                    "any" => 1,
                    "all" => names.len(),
                    text => number(text).unwrap_or(0) as usize,
                };
                require((1..=names.len()).contains(&threshold), "the threshold is out of range")?;
                self.define(name, Rule::Group(threshold, self.members[start..].to_vec()))
            }
            ["quorum", name] if self.quorum.is_none() => {
                self.quorum = Some(self.find(name)?);
                Ok(())
            }
            _ => Err("expected log, witness, group or one quorum"),
        }
    }
}

const fn require(holds: bool, why: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(why) }
}

impl Policy {
    /// Parses a policy file.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (text, mut parser) = (decode_text_lossy(bytes), Parser::default());
        for (nth, line) in (1..).zip(text.lines()) {
            let parsed = parser.line(&line.split_ascii_whitespace().collect::<Vec<_>>());
            parsed.map_err(|why| Error::Anchors(format!("line {nth} of the policy: {why}")))?;
        }
        let Parser { log: Some(log), quorum: Some(quorum), witnesses, mut rules, .. } = parser
        else {
            return Err(Error::Anchors("a policy needs a log and a quorum".into()));
        };
        rules.truncate(quorum + 1);
        let (window, first_log) = (0..u64::MAX, log.label());
        Ok(Self { log, window, first_log, witnesses, sha256: sha256(&[bytes]), rules })
    }

    /// Returns one policy for each origin: this one, and the same witnesses with each later log key
    /// from its time on, in Unix milliseconds. No moment has two origins.
    ///
    /// # Errors
    /// A key is not a log's, an origin is there twice, or the times do not increase.
    pub fn with_origins(self, later: &[(VerifierKey, u64)]) -> Result<Vec<Self>, Error> {
        let (mut policies, mut newest) = (Vec::<Self>::new(), self);
        for (log, since_ms) in later {
            let is_new = policies.iter().chain([&newest]).all(|old| old.log.name() != log.name());
            require(log.kind == VerifierKey::LOG, "a later origin has a witness's key")
                .and(require(is_new, "an origin is there twice"))
                .and(require(*since_ms > newest.window.start, "each origin must start later"))
                .map_err(|why| Error::Anchors(why.into()))?;
            policies.push(Self { window: newest.window.start..*since_ms, ..newest.clone() });
            (newest.log, newest.window.start) = (log.clone(), *since_ms);
        }
        policies.push(newest);
        Ok(policies)
    }

    /// The witnesses, in the order of the file.
    #[must_use]
    pub fn witnesses(&self) -> &[Witness] {
        &self.witnesses
    }

    /// Evaluates the rules. `group` gets a threshold, the members that hold, and all members.
    fn fold(
        &self,
        witness: impl Fn(usize) -> bool,
        group: fn(usize, usize, usize) -> bool,
    ) -> bool {
        let mut holds = Vec::new();
        for rule in &self.rules {
            holds.push(match rule {
                Rule::Witness(nth) => witness(*nth),
                Rule::Group(threshold, members) => {
                    let count = members.iter().filter(|member| holds[**member]).count();
                    group(*threshold, count, members.len())
                }
            });
        }
        holds.last() == Some(&true)
    }

    /// A witness, and those that share a group of threshold 1 with it: each can replace it.
    pub(crate) fn peers(&self, nth: usize) -> Vec<usize> {
        let witness = |member: &usize| match self.rules[*member] {
            Rule::Witness(nth) => Some(nth),
            Rule::Group(..) => None,
        };
        let mut groups = self.rules.iter().filter_map(|rule| match rule {
            Rule::Group(1, members) => Some(members.iter().filter_map(witness).collect::<Vec<_>>()),
            _ => None,
        });
        groups.find(|group| group.contains(&nth)).unwrap_or_else(|| vec![nth])
    }

    pub(crate) fn is_quorum(&self, vouches: impl Fn(usize) -> bool) -> bool {
        self.fold(vouches, |threshold, count, _| count >= threshold)
    }

    /// Whether two quorums can have no witness in common.
    pub(crate) fn has_disjoint_quorums(&self) -> bool {
        self.fold(|_| false, |threshold, shared, all| 2 * threshold <= all + shared)
    }
}
