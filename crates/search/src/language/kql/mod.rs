//! Kibana's query language, KQL, and how its reading of a text differs from the default one.
//!
//! Two readings can differ in their trees: `args:(-c or -l)` has two negations, or none. The text
//! alone shows that. They can also have the same tree and differ in what a term means: `sender` is
//! our field or the event's member. Saying so for every query would drown the cases that matter,
//! so a server looks for an entry on which the results differ.

mod grammar;
mod translate;

use super::{
    Expr, Field, Notes, Number, Predicate, QueryClock, Test,
    analyzer::tokens,
    limits::Usage,
    term::{FUNCTIONS, term},
    token::Mistake,
};
use grammar::{Condition, Term};
use nom::Err;
use translate::Translator;

pub(super) fn query(text: &str, clock: &QueryClock) -> Result<(Expr<Test>, Notes), Err<Mistake>> {
    let usage = &Usage::of(text)?;
    let (terms, translator) = (grammar::parse(text, usage)?, Translator { clock, usage });
    let expr = terms.try_map(&mut |term| translator.term(term, false))?;
    let mut notes = Notes { terms: usage.terms(), ..Notes::default() };
    for term in terms.leaves() {
        if let (None, Condition::Is(value)) = (&term.name, &term.condition) {
            notes.add_word(&value.literal);
        }
    }
    Ok((expr, notes))
}

/// How KQL reads a text that the default syntax accepts.
pub(super) enum Reading<'a> {
    Refused,
    /// It builds another tree. The text is that of the first term which the default one lacks.
    OtherTree(&'a str),
    /// It builds the same tree, but judges the entries that match this expression otherwise.
    SameTree(Option<Expr<Test>>),
}

/// Returns a term as KQL splits it, with the names and the rules for words of the default syntax.
fn with_default_meaning(translator: &Translator<'_>, own: &Term<'_>) -> Option<Expr<Test>> {
    let name = own.name.as_ref().map(|name| &name.literal).filter(|name| !name.is_wildcard());
    match &own.condition {
        _ if name.is_some_and(|name| name.has_star()) => None,
        Condition::Is(value) => {
            term(name.map(|name| &*name.text), value.literal.clone(), &translator.clock.zone).ok()
        }
        Condition::Compares(comparison, limit) => {
            translator.comparison(&Field::named(&name?.text), *comparison, limit).ok()
        }
        Condition::Nested(_) => None,
    }
}

/// When two readings with the same tree differ on an entry.
#[derive(Default)]
struct Conditions {
    /// The entry matches one of these. They let an index skip the others.
    necessary: Vec<Expr<Test>>,
    /// An entry that matches one of these counts as a difference, whatever the results for it are.
    sufficient: Vec<Expr<Test>>,
}

/// Returns the text of a term that has no field and no star.
fn bare_text<'t>(term: &'t Term<'_>) -> Option<&'t str> {
    match (&term.name, &term.condition) {
        (None, Condition::Is(value)) if !value.literal.has_star() => Some(&value.literal.text),
        _ => None,
    }
}

/// Lets the tests of text fields apply to every member, as under a dynamic mapping.
fn in_every_member(expr: Expr<Test>) -> Expr<Test> {
    expr.map(&mut |test| match &test {
        Test::Field(Field::Texts(_), predicate) => {
            let wider = Test::Field(Field::everywhere(), predicate.clone());
            Expr::Any([wider, test].map(Expr::Leaf).into())
        }
        _ => Expr::Leaf(test),
    })
}

/// Collects the tests below a negation.
fn negated_tests<'e>(expr: &'e Expr<Test>, tests: &mut Vec<&'e Test>) {
    match expr {
        Expr::All(operands) | Expr::Any(operands) => {
            operands.iter().for_each(|operand| negated_tests(operand, tests));
        }
        Expr::Not(operand) => tests.extend(operand.leaves()),
        Expr::Leaf(_) => {}
    }
}

/// Returns KQL's meaning of a term that the default syntax reads as `ours`, and notes when the two
/// differ.
///
/// One of our names keeps our meaning for an event that has no such member, because nobody who
/// writes `actor:ada` for CloudTrail means a member `actor`. Likewise, nobody is surprised that a
/// plain word finds more: `{"error": "disk full"}`, which ECS would compare as a whole, or
/// `s3.amazonaws.com`, which is one token. Below a negation, that would exclude more.
fn with_kql_meaning(
    translator: &Translator<'_>,
    term: &Term<'_>,
    ours: Expr<Test>,
    negated: &[&Test],
    conditions: &mut Conditions,
) -> Expr<Test> {
    let name = term.name.as_ref().map(|name| name.literal.text.as_str());
    let theirs = translator.term(term, false).ok();
    let is_ours_alone = name.is_some_and(|name| FUNCTIONS.contains(&name));
    let Some(theirs) = theirs.filter(|theirs| *theirs != ours && !is_ours_alone) else {
        return ours;
    };
    // A single token is also a word. A number has further spellings, which are not.
    let is_token = |text: &str| tokens(text).eq([text]) && Number::parse(text).is_none();
    let is_wanted = ours.leaves().iter().all(|test| !negated.contains(test));
    let theirs = match bare_text(term) {
        Some(text) if is_wanted && is_token(text) => return ours,
        Some(_) if is_wanted => Expr::Any(vec![ours.clone(), in_every_member(theirs)]),
        Some(_) => in_every_member(theirs),
        None => theirs,
    };
    match name.map(Field::named) {
        Some(field) if !matches!(field, Field::Path(..) | Field::Message) => {
            let has_member =
                Expr::Leaf(Test::Field(Field::member(field.name()), Predicate::Scalar));
            conditions.necessary.push(has_member.clone());
            // An entry's sender says nothing about its event. So one event with that member makes
            // the term ambiguous if it matches the entry, whatever the other terms say.
            if field.is_of_entry() {
                let mut tests = vec![has_member.clone(), ours.clone()];
                if ours != Expr::Leaf(Test::Field(field, Predicate::Exists)) {
                    tests.push(Expr::Not(theirs.clone().into()));
                }
                conditions.sufficient.push(Expr::All(tests));
            }
            let otherwise = Expr::All(vec![Expr::Not(has_member.into()), ours]);
            Expr::Any(vec![theirs, otherwise])
        }
        _ => {
            conditions.necessary.extend([ours, theirs.clone()]);
            theirs
        }
    }
}

/// Compares KQL's reading of a text with `default`, the tree of the default syntax.
pub(super) fn compare<'a>(text: &'a str, default: &Expr<Test>, clock: &QueryClock) -> Reading<'a> {
    let usage = &Usage::default();
    let Ok(terms) = grammar::parse(text, usage) else { return Reading::Refused };
    // Lucene's range `{1 TO 5}` looks like a nested query, which Kibana then fails to run.
    if terms.leaves().iter().any(|term| matches!(term.condition, Condition::Nested(_))) {
        return Reading::Refused;
    }
    let (translator, known) = (&Translator { clock, usage }, default.leaves());
    let (mut conditions, mut first_other) = (Conditions::default(), None);
    let spelled = terms.try_map(&mut |term| {
        let expr = with_default_meaning(translator, term).ok_or(term.source)?;
        if !expr.leaves().iter().all(|test| known.contains(test)) {
            first_other.get_or_insert(term.source);
        }
        Ok(expr)
    });
    match spelled {
        Ok(expr) if expr == *default => {}
        Ok(_) => return Reading::OtherTree(first_other.unwrap_or(text)),
        Err(source) => return Reading::OtherTree(source),
    }
    let mut negated = Vec::new();
    negated_tests(default, &mut negated);
    let theirs = terms.try_map(&mut |term| {
        let ours = with_default_meaning(translator, term).ok_or(())?;
        Ok::<_, ()>(with_kql_meaning(translator, term, ours, &negated, &mut conditions))
    });
    let Conditions { necessary, sufficient: mut differences } = conditions;
    Reading::SameTree(theirs.ok().filter(|_| !necessary.is_empty()).map(|theirs| {
        let only = |one: &Expr<Test>, other: &Expr<Test>| {
            Expr::All(vec![one.clone(), Expr::Not(other.clone().into())])
        };
        differences.extend([only(default, &theirs), only(&theirs, default)]);
        Expr::All(vec![Expr::Any(necessary), Expr::Any(differences)])
    }))
}
