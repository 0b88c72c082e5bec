//! The regular expressions of profiles, and what they may cost.
//!
//! Costs are computed from the syntax, so they do not depend on the engine that runs a search or on
//! the state of its caches.

use regex_automata::{meta::Regex, util::syntax};
use regex_syntax::hir::{Class, ClassBytes, ClassBytesRange, Hir, HirKind, Look};
use std::sync::OnceLock;

const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The size of each table that speeds up a pattern which is not shipped.
const OWN_CACHE_BYTES: usize = 64 << 10;
/// The steps of one state for one byte, if a text defeats those tables.
const OWN_STATE_STEPS: usize = 8;
/// A table gives up unless each of its entries serves so many bytes.
const BYTES_PER_CACHE_ENTRY: usize = 10;
/// The limit on the sum of [`Compiled::size`] over the profiles of a server and a request.
pub(super) const MAX_OWN_SIZE: usize = 1 << 17;
/// The size of a class after `(?u)`. Folding its case takes milliseconds.
const UNICODE_CLASS_SIZE: usize = MAX_OWN_SIZE / 64;

/// A regular expression that runs in linear time. It is compiled at its first use.
#[derive(Debug)]
pub struct Pattern {
    text: String,
    is_shipped: bool,
    compiled: OnceLock<Result<Compiled, String>>,
}

/// A compiled [`Pattern`].
#[derive(Debug)]
pub struct Compiled {
    /// The expression. Its classes are ASCII, so no version of Unicode changes a result.
    pub regex: Regex,
    /// The most steps that a search takes for each byte of a text.
    pub steps_per_byte: usize,
    /// Its states times its groups. The memory of a search is proportional to that.
    pub(super) size: usize,
}

/// Whether the byte before the end of a match is never one of a class.
fn ends_outside(hir: &Hir, class: &ClassBytes) -> bool {
    let is_disjoint = |mut last: ClassBytes| {
        last.intersect(class);
        last.ranges().is_empty()
    };
    match hir.kind() {
        HirKind::Look(Look::Start) => true,
        HirKind::Literal(literal) => {
            let last = literal.0.last().map(|byte| ClassBytesRange::new(*byte, *byte));
            is_disjoint(ClassBytes::new(last))
        }
        HirKind::Class(Class::Bytes(last)) => is_disjoint(last.clone()),
        HirKind::Repetition(repetition) => {
            repetition.min > 0 && ends_outside(&repetition.sub, class)
        }
        HirKind::Capture(group) => ends_outside(&group.sub, class),
        HirKind::Concat(parts) => parts.last().is_some_and(|last| ends_outside(last, class)),
        _ => false,
    }
}

/// The states of an expression that directly follows `before`, and how many of them are charged as
/// active at a time.
fn states(hir: &Hir, before: Option<&Hir>) -> [usize; 2] {
    let add = |sum: [usize; 2], own: [usize; 2]| [sum[0] + own[0], sum[1] + own[1]];
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => [1, 1],
        HirKind::Literal(literal) => {
            let bytes = &literal.0;
            [bytes.len(), bytes.iter().filter(|byte| Some(*byte) == bytes.first()).count()]
        }
        HirKind::Class(Class::Bytes(_)) => [1, 1],
        HirKind::Class(Class::Unicode(class)) => [1 + class.ranges().len(), 4],
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1) as usize;
            // The cap keeps nested repetitions from overflowing.
            let repeated = |count: usize| (count + 1).saturating_mul(copies).min(2 * MAX_OWN_SIZE);
            let [all, active] = states(&repetition.sub, None).map(repeated);
            // After a delimiter, as in ` \S{1,256}`, one copy is active at a time. More may be in
            // the backward search for the start of a match, but that runs only on a table.
            let is_delimited = matches!(repetition.sub.kind(), HirKind::Class(Class::Bytes(class))
                if before.is_some_and(|before| ends_outside(before, class)));
            [
                all,
                if is_delimited { active.min(4 + active / BYTES_PER_CACHE_ENTRY) } else { active },
            ]
        }
        HirKind::Capture(group) => states(&group.sub, before).map(|count| count + 2),
        HirKind::Concat(parts) => {
            let preceding = std::iter::once(before).chain(parts.iter().map(Some));
            parts.iter().zip(preceding).map(|(part, before)| states(part, before)).fold([0, 0], add)
        }
        HirKind::Alternation(parts) => {
            parts.iter().map(|part| states(part, before)).fold([0, 0], add)
        }
    }
}

/// An upper bound on the classes of a pattern that turns Unicode on, without parsing it.
fn unicode_classes(text: &str) -> usize {
    let sets_flag = |rest: &str| {
        let after = rest.trim_start_matches(['i', 'm', 's', 'R', 'U', 'u', 'x']);
        after.starts_with([')', ':', '-']) && rest[..rest.len() - after.len()].contains('u')
    };
    if !text.split('?').skip(1).any(sets_flag) {
        return 0;
    }
    // Each operand of a set operation is folded like a class of its own.
    let starts = ["[", "&&", "--", "~~", "\\p", "\\P", "\\w", "\\W"];
    starts.iter().map(|start| text.matches(start).count()).sum()
}

impl Pattern {
    pub(super) const fn new(text: String, is_shipped: bool) -> Self {
        Self { text, is_shipped, compiled: OnceLock::new() }
    }

    /// Whether it belongs to a shipped profile.
    #[must_use]
    pub const fn is_shipped(&self) -> bool {
        self.is_shipped
    }

    /// The compiled expression.
    ///
    /// # Errors
    /// It is invalid or too large. [`super::Profile::check_all`] rules that out.
    pub fn compiled(&self) -> Result<&Compiled, &str> {
        self.compiled.get_or_init(|| self.compile()).as_ref().map_err(String::as_str)
    }

    fn compile(&self) -> Result<Compiled, String> {
        let too_large = || "a pattern is too large; use fewer groups and repetitions".to_owned();
        let unicode_size = unicode_classes(&self.text) * UNICODE_CLASS_SIZE;
        if unicode_size > MAX_OWN_SIZE {
            return Err("a pattern has too many classes of Unicode; leave out (?u)".into());
        }
        let syntax = syntax::Config::new().unicode(false).utf8(false).dot_matches_new_line(true);
        let hir = syntax::parse_with(&self.text, &syntax).map_err(|error| error.to_string())?;
        let ([all, active], groups) =
            (states(&hir, None), hir.properties().explicit_captures_len());
        let size = (all * (1 + groups)).max(unicode_size);
        if size > MAX_OWN_SIZE {
            return Err(too_large());
        }
        let mut config = Regex::config().utf8_empty(false).nfa_size_limit(Some(MAX_COMPILED_BYTES));
        let mut steps_per_byte = active;
        if !self.is_shipped {
            // By default, each of these may take megabytes for each pattern and thread.
            config = config
                .auto_prefilter(false)
                .backtrack(false)
                .dfa(false)
                .hybrid_cache_capacity(OWN_CACHE_BYTES)
                .onepass_size_limit(Some(OWN_CACHE_BYTES))
                .pool_capacity(1);
            // Each active state copies the positions of all groups.
            steps_per_byte *= OWN_STATE_STEPS + groups / 4;
        }
        let regex = Regex::builder().configure(config).build_from_hir(&hir);
        let regex = regex.map_err(|error| match error.size_limit() {
            Some(_) => too_large(),
            None => error.to_string(),
        })?;
        Ok(Compiled { regex, steps_per_byte, size })
    }
}
