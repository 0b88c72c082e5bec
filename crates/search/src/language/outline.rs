//! What grants and the access record need of a query: its topics, and its text without values.

use super::{Expr, Field, Predicate, Query, Test};
use std::{collections::BTreeSet, fmt};

/// Tests of the topic, of which every match passes at least one.
fn topic_tests(expr: &Expr<Test>) -> Option<Vec<&Predicate>> {
    match expr {
        Expr::Leaf(Test::Field(
            Field::Topic,
            test @ (Predicate::Equals(_) | Predicate::Prefix(_)),
        )) => Some(vec![test]),
        Expr::Leaf(Test::Field(Field::Topic, test @ Predicate::Wildcard(pattern))) => {
            (!pattern.0.first()?.is_empty()).then(|| vec![test])
        }
        Expr::All(operands) => {
            operands.iter().filter_map(topic_tests).reduce(|a, b| [a, b].concat())
        }
        Expr::Any(operands) => {
            Some(operands.iter().map(topic_tests).collect::<Option<Vec<_>>>()?.concat())
        }
        _ => None,
    }
}

/// Collects the tests that ask for a topic, as opposed to those that exclude one.
fn wanted_topics<'e>(expr: &'e Expr<Test>, is_negated: bool, wanted: &mut Vec<&'e Predicate>) {
    match expr {
        Expr::All(operands) | Expr::Any(operands) => {
            operands.iter().for_each(|operand| wanted_topics(operand, is_negated, wanted));
        }
        Expr::Not(operand) => wanted_topics(operand, !is_negated, wanted),
        Expr::Leaf(Test::Field(Field::Topic, predicate)) if !is_negated => wanted.push(predicate),
        Expr::Leaf(_) => {}
    }
}

/// A topic that a query asks for, by its name or by a pattern.
pub struct WantedTopic<'q> {
    predicate: &'q Predicate,
    /// The name, or the text before the pattern's first star.
    pub start: &'q str,
    /// Whether `start` is the whole name.
    pub is_exact: bool,
}

impl<'q> WantedTopic<'q> {
    fn of(predicate: &'q Predicate) -> Option<Self> {
        let (start, is_exact) = match predicate {
            Predicate::Equals(name) => (name, true),
            Predicate::Prefix(start) => (start, false),
            Predicate::Wildcard(pattern) => (pattern.0.first()?, false),
            _ => return None,
        };
        Some(Self { predicate, start, is_exact })
    }

    /// Whether a topic has this name, or matches this pattern.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.predicate.fits(topic)
    }
}

impl fmt::Display for WantedTopic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.predicate {
            Predicate::Wildcard(pattern) => f.write_str(&pattern.0.join("*")),
            _ => write!(f, "{}{}", self.start, if self.is_exact { "" } else { "*" }),
        }
    }
}

impl Field {
    /// Its name, or `mask` for a path that may be searched text, as in `10.1.2.3:443`.
    #[must_use]
    pub fn redacted<'a>(&'a self, mask: &'a str, hides_paths: bool) -> &'a str {
        let (Self::Path(path, _) | Self::MultiField(path, _)) = self else { return self.name() };
        let is_plain = |step: &str| {
            step.trim_start_matches('@').chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
        };
        let is_name = path.trim_start_matches(['/', '@', '_']).starts_with(char::is_alphabetic)
            && path.split(['.', '/']).all(is_plain);
        if is_name && !hides_paths { path } else { mask }
    }
}

fn redacted(expr: &Expr<Test>, mask: &str, hides_paths: bool) -> String {
    let operand = |expr: &Expr<Test>| match expr {
        Expr::All(inner) | Expr::Any(inner) if inner.len() > 1 => {
            format!("({})", redacted(expr, mask, hides_paths))
        }
        _ => redacted(expr, mask, hides_paths),
    };
    match expr {
        Expr::All(operands) => operands.iter().map(operand).collect::<Vec<_>>().join(" AND "),
        Expr::Any(operands) => operands.iter().map(operand).collect::<Vec<_>>().join(" OR "),
        Expr::Not(inner) => format!("NOT {}", operand(inner)),
        Expr::Leaf(Test::Field(Field::Topic, Predicate::Equals(name))) => format!("topic:{name}"),
        Expr::Leaf(Test::Field(Field::Topic, Predicate::Prefix(start))) => {
            format!("topic:{start}*")
        }
        Expr::Leaf(Test::Field(Field::Topic, Predicate::Wildcard(pattern))) => {
            format!("topic:{}", pattern.0.join("*"))
        }
        Expr::Leaf(Test::Field(Field::Members(..) | Field::Texts(_), _)) => mask.to_owned(),
        Expr::Leaf(Test::Field(field, _)) => {
            format!("{}:{mask}", field.redacted(mask, hides_paths))
        }
        Expr::Leaf(_) => mask.to_owned(),
    }
}

impl Query {
    /// Names and prefixes that include the topic of every match, or `None` if it can be any.
    #[must_use]
    pub fn topic_bounds(&self) -> Option<(BTreeSet<String>, BTreeSet<String>)> {
        let (mut names, mut prefixes) = (BTreeSet::new(), BTreeSet::new());
        for test in topic_tests(&self.expr)? {
            match test {
                Predicate::Equals(name) => names.insert(name.clone()),
                Predicate::Prefix(prefix) if !prefix.is_empty() => prefixes.insert(prefix.clone()),
                Predicate::Wildcard(pattern) => prefixes.insert(pattern.0.first()?.clone()),
                _ => return None,
            };
        }
        Some((names, prefixes))
    }

    /// The topics that it asks for.
    #[must_use]
    pub fn wanted_topics(&self) -> Vec<WantedTopic<'_>> {
        let mut wanted = Vec::new();
        wanted_topics(&self.expr, false, &mut wanted);
        wanted.into_iter().filter_map(WantedTopic::of).collect()
    }

    /// Whether an entry outside some of its [wanted topics](Self::wanted_topics) could match.
    #[must_use]
    pub fn may_match_outside(&self, topics: &[WantedTopic<'_>]) -> bool {
        let decide = |test: &Test| match test {
            Test::Field(Field::Topic, own) => {
                topics.iter().any(|topic| topic.predicate == own).then_some(false)
            }
            _ => None,
        };
        self.expr.eval(&decide) != Some(false)
    }

    /// Whether an entry of this topic could match.
    #[must_use]
    pub fn may_match_topic(&self, topic: &str) -> bool {
        let decide = |test: &Test| match test {
            Test::Field(Field::Topic, predicate) => Some(predicate.fits(topic)),
            _ => None,
        };
        self.expr.eval(&decide) != Some(false)
    }

    /// Its operators, fields and topics, with `mask` in place of every other value.
    #[must_use]
    pub fn redacted(&self, mask: &str, hides_paths: bool) -> String {
        redacted(&self.expr, mask, hides_paths)
    }
}
