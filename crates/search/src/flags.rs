//! Compiles the filters of a search, such as `address` and `field`, into the tests that the same
//! terms have in a query.

use crate::{
    Field, Search,
    language::{Expr, Predicate, Test, equals},
};

impl Test {
    /// Widens a test for a search with `related`.
    fn with_related(self) -> Expr<Self> {
        let action = |name: &str| Self::Field(Field::Action, Predicate::Equals(name.into()));
        Expr::Leaf(match self {
            Self::Field(Field::Subject, Predicate::Equals(subject)) => {
                Self::Object { subject, is_prefix: false, related: true }
            }
            Self::Field(Field::Subject, Predicate::Prefix(subject)) => {
                Self::Object { subject, is_prefix: true, related: true }
            }
            test if test == action("delete") => {
                return Expr::Any([test, action("deletecollection")].map(Expr::Leaf).into());
            }
            test => test,
        })
    }
}

impl Search {
    /// The conjunction of some tests, with the meaning that `related` gives them.
    pub(crate) fn all_of(&self, tests: impl Iterator<Item = Expr<Test>>) -> Expr<Test> {
        let expr = Expr::All(tests.collect());
        if self.event.related { expr.map(&mut Test::with_related) } else { expr }
    }

    /// The tests of its filters on the entry and on derived fields, except for the topics.
    pub(crate) fn field_tests(&self) -> impl Iterator<Item = Expr<Test>> {
        let event = &self.event;
        // These are keys, which every release looks up as they are: the subject `10.0.0.0/24` has
        // a history of its own, apart from that of `10.0.0.5`.
        let keys = [(Field::Sender, &self.sender), (Field::Subject, &self.subject)];
        let keys = keys.into_iter().filter_map(|(field, own)| {
            Some(Expr::Leaf(Test::Field(field, Predicate::Equals(own.clone()?))))
        });
        let values = [
            (Field::Sha256, &self.sha256),
            (Field::Actor, &event.actor),
            (Field::Action, &event.action),
            (Field::Outcome, &event.outcome),
            (Field::Result, &event.result),
            (Field::Target, &event.target),
            (Field::Address, &event.address),
        ];
        let prefix = event.subject_prefix.clone();
        let ranges = [
            prefix.map(|subject| Test::Object { subject, is_prefix: true, related: event.related }),
            event.period().map(|period| Test::Field(Field::EventTime, Predicate::Times(period))),
        ];
        let values =
            values.into_iter().filter_map(|(field, own)| Some(equals(field, own.clone()?)));
        keys.chain(values).chain(ranges.into_iter().flatten().map(Expr::Leaf))
    }

    /// The tests of its filters `field` and `contains`.
    pub(crate) fn content_tests(&self) -> impl Iterator<Item = Expr<Test>> {
        let values = self.event.values.iter();
        let text = self.event.contains.as_ref().map(|text| Test::Contains(text.to_lowercase()));
        values.map(|(path, own)| equals(Field::path(path), own.clone())).chain(text.map(Expr::Leaf))
    }
}
