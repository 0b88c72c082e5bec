//! Selects the entries to which a question on a derived field is blind: they lack the field, and
//! no profile has left it empty on purpose.
//!
//! Such an entry may be far older than the newest ones of a busy source. So the index adds a word
//! to it for each field that it lacks, and a scan skips all runs of entries without that word.

use crate::{
    EventFilter, Field, Fields, Search,
    language::{Expr, Predicate, Test},
};
use cretoai_entry::IMPORT_ACTION;
use cretoai_intake::profile::Profile;

/// The entries of these topics are the ledger's own, and come from no source.
const OWN_TOPICS: &str = "creto.";

/// The fields that an index has, each with the hash that stands for its absence. The hashes are
/// arbitrary, and part of the format of summaries.
const WORDS: [(Field, u64); 7] = [
    (Field::Actor, 0x6b1d_52c7_e08a_39f4),
    (Field::Action, 0xd2f8_07a3_4c95_b16e),
    (Field::Outcome, 0x39a4_ec58_b7d1_620b),
    (Field::Result, 0x8e63_b91c_2af0_d547),
    (Field::Target, 0x14cb_7de2_9356_a8bd),
    (Field::Address, 0xf705_4869_d1be_2c93),
    (Field::EventTime, 0xa59e_23b5_68c4_f71a),
];

impl Fields {
    /// Whether the event should have a field, for all that its profile says.
    pub(crate) const fn expects(&self, field: &Field) -> bool {
        self.is_unrecognized || !self.blank.contains(field)
    }

    /// Adds a word for each expected field that the event lacks.
    pub(crate) fn add_absences(&self, topic: &str, words: &mut Vec<u64>) {
        if topic.starts_with(OWN_TOPICS) || self.action.as_deref() == Some(IMPORT_ACTION) {
            return;
        }
        let is_absent = [
            self.actor_ids.is_empty(),
            self.action.is_none(),
            self.outcome.is_none(),
            self.result.is_none(),
            self.target.is_none(),
            self.address.is_none(),
            self.time_ms.is_none(),
        ];
        let absent = WORDS.iter().zip(is_absent);
        let absent = absent.filter(|((field, _), is_absent)| *is_absent && self.expects(field));
        words.extend(absent.map(|((_, word), _)| *word));
    }
}

impl Field {
    /// The fields that an event has only if a profile finds them.
    pub(crate) const DERIVED: [Self; 8] = [
        Self::Actor,
        Self::Action,
        Self::Outcome,
        Self::Result,
        Self::Target,
        Self::Address,
        Self::EventTime,
        Self::Message,
    ];

    /// Whether an event has it only if a profile finds it.
    #[must_use]
    pub fn needs_profile(&self) -> bool {
        Self::DERIVED.contains(self)
    }

    /// Whether a profile says where the field is.
    pub(crate) const fn is_defined_by(&self, profile: &Profile) -> bool {
        match self {
            Self::Actor => !profile.actor.is_empty(),
            Self::Action => !profile.action.is_empty(),
            Self::Outcome | Self::Result => {
                !profile.outcome.is_empty() || !profile.result.is_empty()
            }
            Self::Target => !profile.target.is_empty(),
            Self::Address => !profile.address.is_empty(),
            Self::EventTime => !profile.time.is_empty(),
            Self::Message => !profile.message.is_empty(),
            _ => false,
        }
    }
}

/// Returns the derived field about whose value a test asks. Whoever writes `NOT result:*` or
/// `NOT action:creto.import` wants the entries without the field, and gets them.
fn asked_field(test: &Test, is_negated: bool) -> Option<&Field> {
    match test {
        Test::Field(_, Predicate::Exists) if is_negated => None,
        Test::Field(Field::Action, Predicate::Equals(action)) if action == IMPORT_ACTION => None,
        Test::Field(field, _) => Some(field).filter(|field| field.needs_profile()),
        _ => None,
    }
}

/// Replaces each test that asks about a derived field. `replace` learns whether it is negated.
fn replace_questions(
    expr: &Expr<Test>,
    is_negated: bool,
    replace: &mut dyn FnMut(&Field, &Test, bool) -> Expr<Test>,
) -> Expr<Test> {
    let mut each = |operands: &[Expr<Test>]| {
        operands.iter().map(|operand| replace_questions(operand, is_negated, replace)).collect()
    };
    match expr {
        Expr::All(operands) => Expr::All(each(operands)),
        Expr::Any(operands) => Expr::Any(each(operands)),
        Expr::Not(operand) => Expr::Not(replace_questions(operand, !is_negated, replace).into()),
        Expr::Leaf(test) => match asked_field(test, is_negated) {
            Some(field) => replace(field, test, is_negated),
            None => expr.clone(),
        },
    }
}

fn asked_fields(expr: &Expr<Test>) -> Vec<Field> {
    let mut fields = Vec::new();
    replace_questions(expr, false, &mut |field, _, _| {
        if !fields.contains(field) {
            fields.push(field.clone());
        }
        constant(true)
    });
    fields
}

const fn constant(holds: bool) -> Expr<Test> {
    if holds { Expr::All(Vec::new()) } else { Expr::Any(Vec::new()) }
}

fn not(expr: Expr<Test>) -> Expr<Test> {
    Expr::Not(expr.into())
}

fn equal_to_any(field: &Field, values: impl Iterator<Item = String>) -> Expr<Test> {
    let test = |value| Expr::Leaf(Test::Field(field.clone(), Predicate::Equals(value)));
    Expr::Any(values.map(test).collect())
}

fn lacks(field: &Field) -> Expr<Test> {
    not(Expr::Leaf(Test::Field(field.clone(), Predicate::Exists)))
}

/// Matches the entries that lack a field, although they should have it.
fn misses(field: &Field, word: Option<u64>) -> Expr<Test> {
    Expr::All(vec![lacks(field), Expr::Leaf(Test::Expected { field: field.clone(), word })])
}

/// Matches the entries that could match if all their fields were read, and if the tests of
/// `opposed` then went against them.
///
/// The generic names are only a guess, so a value that they have found rules no entry out: the
/// `type` of a failed sign-in may be `bad_password`, and not `login`. Only a time is trusted, and
/// the values of a known source.
fn could_match(expr: &Expr<Test>, opposed: Option<&Field>) -> Expr<Test> {
    replace_questions(expr, false, &mut |field, test, is_negated| {
        let is_guessed = match field {
            Field::EventTime => constant(false),
            _ => Expr::Leaf(Test::Unrecognized),
        };
        let test = Expr::Leaf(test.clone());
        if Some(field) == opposed {
            constant(is_negated)
        } else if is_negated {
            Expr::All(vec![not(is_guessed), test])
        } else {
            Expr::Any(vec![is_guessed, test, misses(field, None)])
        }
    })
}

/// Returns the expression of [`crate::Selection::Unrecognized`] for that of a search.
pub(super) fn select(
    expr: &Expr<Test>,
    event: &EventFilter,
    field: &Field,
    busy_senders: &[String],
) -> Expr<Test> {
    // A rule, a zone or a profile of the server can take away a value that the index has.
    let may_lose_value = match field {
        Field::Result if !event.rules.is_empty() => true,
        Field::EventTime => !event.rules.is_empty() || !event.profiles.is_empty(),
        _ => {
            event.profiles.iter().any(|profile| profile.adds_text() || field.is_defined_by(profile))
        }
    };
    let word = WORDS.iter().find(|(own, _)| own == field && !may_lose_value).map(|(_, word)| *word);
    let own_profile_applies = if event.profiles.iter().any(|profile| profile.topics.is_empty()) {
        constant(true)
    } else {
        equal_to_any(&Field::Topic, event.profiles.iter().flat_map(|own| own.topics.clone()))
    };
    let is_busy = equal_to_any(&Field::Sender, busy_senders.iter().cloned());
    let mut tests = vec![
        not(Expr::Leaf(Test::Field(Field::Topic, Predicate::Prefix(OWN_TOPICS.into())))),
        not(Expr::All(vec![is_busy, own_profile_applies])),
        not(equal_to_any(&Field::Action, std::iter::once(IMPORT_ACTION.into()))),
        misses(field, word),
    ];
    if asked_fields(expr).contains(field) {
        // An entry that matches whatever its value is has not been overlooked.
        tests.extend([could_match(expr, None), not(could_match(expr, Some(field)))]);
    } else {
        // The matches are only counted by the field, so no other entry is missing from a group.
        tests.push(expr.clone());
    }
    Expr::All(tests)
}

impl Search {
    /// The derived fields about whose values its filters and its query ask.
    #[must_use]
    pub fn asked_fields(&self) -> Vec<Field> {
        asked_fields(&self.expr())
    }
}
