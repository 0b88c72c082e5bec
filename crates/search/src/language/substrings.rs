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

fn widened(expr: &Expr<Test>) -> Option<String> {
    let (operands, operator) = match expr {
        Expr::All(operands) => (operands, " AND "),
        Expr::Any(operands) => (operands, " OR "),
        Expr::Not(_) => return None,
        Expr::Leaf(test) => {
            let text = text_of(test).filter(|text| !text.is_empty())?;
            let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
            return Some(format!("contains:\"{escaped}\""));
        }
    };
    let mut parts: Vec<String> = operands.iter().filter_map(widened).collect();
    // A value that is tested in two fields needs one search.
    parts.dedup();
    if parts.len() > 1 { Some(format!("({})", parts.join(operator))) } else { parts.pop() }
}

impl Query {
    /// Returns a query that finds this one's words and values anywhere in an event, also inside a
    /// word or a member's name. It is `None` if the query has neither, or only substrings already.
    #[must_use]
    pub fn as_substrings(&self) -> Option<String> {
        let is_narrower =
            |test: &&Test| !matches!(test, Test::Contains(_)) && text_of(test).is_some();
        widened(&self.expr).filter(|_| self.expr.leaves().iter().any(is_narrower))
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
            (r#"a OR "b \"c\"""#, Some(r#"(contains:"a" OR contains:"b \"c\"")"#)),
            ("subject:pat x", Some(r#"(contains:"pat" AND contains:"x")"#)),
            (r#"contains:"hunter2" topic:web"#, None),
            ("result:denied", None),
        ] {
            let widened = parse(query).as_substrings();
            assert_eq!(widened.as_deref(), expected, "{query}");
            assert!(widened.is_none_or(|text| parse(&text).as_substrings().is_none()), "{query}");
        }
    }
}
