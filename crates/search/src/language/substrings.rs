//! The wider query that shows whether a query's values also occur in other forms.

use super::{Expr, Field, Predicate, Query, Test};

/// Returns the text that a test looks for in what an event's author wrote.
fn text_of(test: &Test) -> Option<&str> {
    match test {
        Test::Contains(text) => Some(text),
        Test::Phrase(phrase) => Some(&phrase.text),
        Test::Field(
            Field::Subject
            | Field::Actor
            | Field::Target
            | Field::Address
            | Field::Message
            | Field::Path(..),
            predicate,
        ) => match predicate {
            Predicate::Equals(text) | Predicate::Prefix(text) => Some(text),
            Predicate::Phrase(phrase) => Some(&phrase.text),
            _ => None,
        },
        _ => None,
    }
}

/// Returns a text, and its other spellings in a URL and in a form, such as `pat%40example.com`.
fn spellings(text: &str) -> Vec<String> {
    let encode = |byte: u8| {
        let is_unreserved = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        if is_unreserved { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    let in_url: String = text.bytes().map(encode).collect();
    let in_form = in_url.replace("%20", "+");
    let mut all = vec![text.to_owned(), in_url, in_form];
    all.dedup();
    all
}

fn joined(mut parts: Vec<String>, operator: &str) -> Option<String> {
    if parts.len() > 1 { Some(format!("({})", parts.join(operator))) } else { parts.pop() }
}

fn widened(expr: &Expr<Test>) -> Option<String> {
    let (operands, operator) = match expr {
        Expr::All(operands) => (operands, " AND "),
        Expr::Any(operands) => (operands, " OR "),
        Expr::Not(_) => return None,
        Expr::Leaf(test) => {
            let text = text_of(test).filter(|text| !text.is_empty())?;
            let term = |text: &String| {
                format!("contains:\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
            };
            return joined(spellings(text).iter().map(term).collect(), " OR ");
        }
    };
    let mut parts: Vec<String> = operands.iter().filter_map(widened).collect();
    // A value that is tested in two fields needs one search.
    parts.dedup();
    joined(parts, operator)
}

impl Query {
    /// Returns a query that finds this one's words and values anywhere in an event, also inside a
    /// word or a member's name, and percent-encoded. It is `None` if that would find nothing more.
    #[must_use]
    pub fn as_substrings(&self) -> Option<String> {
        let is_narrower = |test: &&Test| match test {
            Test::Contains(text) => spellings(text).len() > 1,
            _ => text_of(test).is_some(),
        };
        self.widened().filter(|_| self.expr.leaves().iter().any(is_narrower))
    }

    /// As [`Self::as_substrings`], but also if that finds nothing more in an event.
    #[must_use]
    pub fn widened(&self) -> Option<String> {
        widened(&self.expr)
    }

    /// Matches the entries that match only if each `contains` term also reads the envelope.
    pub(crate) fn envelope_matches(&self) -> Expr<Test> {
        let with_envelope = self.expr.clone().map(&mut |test| match &test {
            Test::Contains(text) => {
                Expr::Any(vec![Expr::Leaf(Test::InEnvelope(text.clone())), Expr::Leaf(test)])
            }
            _ => Expr::Leaf(test),
        });
        Expr::All(vec![with_envelope, Expr::Not(self.expr.clone().into())])
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn words_and_values_become_substrings_and_other_tests_are_dropped() {
        let parse = |text: &str| Query::parse(text, 0, |_, _| Ok(0)).unwrap();
        for (query, expected) in [
            ("hunter2", Some(r#"contains:"hunter2""#)),
            ("topic:web user:pat NOT sam", Some(r#"contains:"pat""#)),
            (r#"a OR "b\"c""#, Some(r#"(contains:"a" OR (contains:"b\"c" OR contains:"b%22c"))"#)),
            (r#"contains:"a@b""#, Some(r#"(contains:"a@b" OR contains:"a%40b")"#)),
            (
                r#"contains:"a b""#,
                Some(r#"(contains:"a b" OR contains:"a%20b" OR contains:"a+b")"#),
            ),
            ("subject:pat x", Some(r#"(contains:"pat" AND contains:"x")"#)),
            (r#"contains:"hunter2" topic:web"#, None),
            ("result:denied", None),
        ] {
            let widened = parse(query).as_substrings();
            assert_eq!(widened.as_deref(), expected, "{query}");
            assert!(
                widened.is_none_or(|text| Query::parse(&text, 0, |_, _| Ok(0)).is_ok()),
                "{query}"
            );
        }
    }
}
