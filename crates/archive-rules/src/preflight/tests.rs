//! The decisions as tables. A row has two letters for each form: without and with a rollback.
//! `-` goes on, `W` warns, `C` needs a confirmation, and `R` refuses. A lower-case letter becomes
//! `W` if the row's waiver applies. Each row is checked with all values of the other inputs.

use super::*;
use Relation::{Abandoned, Ancestor, Copy, Successor, Unreadable, Unrelated};
use alloc::vec;

const FORMS: [Form; 4] = [Form::Nodes, Form::Directory, Form::NewCluster, Form::RecoveryFile];

fn booleans<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1 << N).map(|bits: u32| core::array::from_fn(|bit| (bits >> bit) & 1 == 1))
}

fn check(
    chains: &Chains<u8>,
    holes: Holes,
    (row, code): (&str, &str),
    waives: impl Fn(Intent) -> bool,
) {
    for (form, cells) in FORMS.into_iter().zip(row.split(' ')) {
        for [rolls_back, accepts_old_clients, names_chain, is_copy, is_replica] in booleans() {
            let intent =
                Intent { form, rolls_back, accepts_old_clients, names_chain, is_copy, is_replica };
            let cell = char::from(cells.as_bytes()[usize::from(rolls_back)]);
            let expected = match cell {
                '-' => vec![],
                'a'..='z' if waives(intent) => vec![('W', code)],
                _ => vec![(cell.to_ascii_uppercase(), code)],
            };
            let found = match decide(chains, holes, intent) {
                Decision::Refuse(concern) => vec![('R', concern.code())],
                Decision::Proceed(warnings) => Vec::from_iter(
                    warnings
                        .iter()
                        .map(|(concern, asks)| (if *asks { 'C' } else { 'W' }, concern.code())),
                ),
            };
            assert_eq!(found, expected, "{chains:?}, {holes:?}, {intent:?}");
        }
    }
}

fn all_others() -> impl Iterator<Item = Other<u8>> {
    [Ancestor, Successor, Copy, Unreadable, Abandoned, Unrelated].into_iter().flat_map(|relation| {
        booleans().map(move |[is_namesake, is_newer, is_after_backup]| Other {
            id: 1,
            relation,
            is_namesake,
            is_newer,
            is_after_request: false,
            is_after_backup,
        })
    })
}

#[test]
fn other_chain_is_named_by_every_form() {
    for (other, is_in_fork) in all_others().flat_map(|other| [(other, false), (other, true)]) {
        let row = match (other.relation, other.is_namesake, other.is_newer) {
            (Successor, ..) => ("WW RW RW rW", "successor_chain"),
            (Copy, _, true) => ("WW RW RW rW", "copied_chain"),
            (Unreadable, ..) => ("WW WW RW Cc", "unreadable_chain"),
            (Unrelated, true, true) => ("WW WW WW cW", "unrelated_chain"),
            (Abandoned, ..) => ("WW WW WW WW", "abandoned_chain"),
            (Ancestor | Copy | Unrelated, ..) => ("-- -- -- --", ""),
        };
        let chains = Chains { others: vec![other], is_in_fork, ..Chains::default() };
        check(&chains, Holes::default(), row, |intent| match other.relation {
            Unreadable => intent.accepts_old_clients,
            Unrelated => intent.is_copy,
            _ => intent.names_chain && is_in_fork,
        });
    }
}

#[test]
fn request_is_stale_after_a_backup_of_a_later_chain_unless_it_rolls_back() {
    for (other, rolls_back) in all_others().flat_map(|other| [(other, false), (other, true)]) {
        let is_stale = match other.relation {
            Ancestor | Abandoned => false,
            Successor => true,
            Copy => other.is_newer || other.is_after_backup,
            Unreadable | Unrelated => other.is_after_backup,
        };
        let [fresh, old] = [false, true].map(|is_after_request| {
            let chains =
                Chains { others: vec![Other { is_after_request, ..other }], ..Chains::default() };
            decide(&chains, Holes::default(), Intent { rolls_back, ..Intent::default() })
        });
        let refusal = Decision::Refuse(Concern::StaleRequest(1));
        assert_eq!(old, if is_stale && !rolls_back { refusal } else { fresh }, "{other:?}");
    }
}

#[test]
fn failed_read_stops_the_forms_that_depend_on_it() {
    let unchecked =
        |why, has_cluster| Chains { unchecked: Some(why), has_cluster, ..Chains::default() };
    let without_orders =
        |unreadable_orders| Chains { unreadable_orders, lacks_orders: true, ..Chains::default() };
    for (chains, row) in [
        (unchecked(Unchecked::Denied, false), ("WW RW WW RR", "unchecked_chains")),
        (unchecked(Unchecked::Denied, true), ("WW RW WW RR", "unchecked_chains")),
        (unchecked(Unchecked::Failed, false), ("WW RW WW RR", "unchecked_chains")),
        (unchecked(Unchecked::Failed, true), ("RR RW WW RR", "unchecked_chains")),
        (without_orders(None), ("RR RR WW WW", "unchecked_orders")),
        (without_orders(Some(1)), ("RR RR RR RR", "unreadable_orders")),
    ] {
        check(&chains, Holes::default(), row, |_| false);
    }
}

#[test]
fn hole_is_refused_by_a_switchover_and_confirmed_in_a_replica() {
    for [has_end, is_end, has_missing, skips_hidden] in booleans() {
        let matches_end = has_end.then_some(is_end);
        let row = match (matches_end, has_missing, skips_hidden) {
            (Some(false), ..) => ("RR RR RR RR", "other_end"),
            (Some(true), true, _) => ("RR RR RR RR", "missing_records"),
            (.., true) => ("RR RR RR RR", "hidden_entry"),
            (None, true, false) => ("cc cc cc cc", "missing_records"),
            (_, false, false) => ("-- -- -- --", ""),
        };
        let holes = Holes { matches_end, has_missing, skips_hidden, ..Holes::default() };
        check(&Chains::default(), holes, row, |intent| !intent.is_replica);
    }
}

#[test]
fn failed_search_for_holes_counts_like_a_hole() {
    for (matches_end, row) in [(None, "cc cc cc cc"), (Some(true), "RR RR RR RR")] {
        let holes = Holes { matches_end, is_unchecked: true, ..Holes::default() };
        check(&Chains::default(), holes, (row, "unchecked_records"), |intent| !intent.is_replica);
    }
}

#[test]
fn every_other_loss_is_a_warning_with_its_code() {
    let none = Holes::default();
    let late = |cause| Holes { late_start: Some(cause), ..none };
    for (holes, code) in [
        (late(LateStart::AfterHole), "start_after_hole"),
        (late(LateStart::AfterHidden), "start_after_hidden"),
        (late(LateStart::WithBackup), "late_start"),
        (Holes { has_unverified: true, ..none }, "unverified_records"),
        (Holes { ends_before_point: true, ..none }, "omitted_records"),
        (Holes { may_miss_orders: true, ..none }, "unchecked_orders"),
    ] {
        check(&Chains::default(), holes, ("WW WW WW WW", code), |_| false);
    }
}
