//! The list of explorations. The short form is part of the tests; the full form takes minutes.

use crate::clocks::ClockModel;
use crate::epochs::{Change, EpochModel};
use crate::mutation::Mutation;
use crate::report::{Outcome, explore, refute};
use crate::sync::{Reports, SyncModel};
use crate::view_change::ViewChangeModel;
use crate::votes::smallest_quorum;

/// One exploration.
pub struct Run {
    /// The name of the model.
    pub model: &'static str,
    /// The configuration in words.
    pub configuration: String,
    run: Box<dyn Fn(usize) -> Outcome>,
}

impl Run {
    fn new(
        model: &'static str,
        configuration: impl Into<String>,
        run: impl Fn(usize) -> Outcome + 'static,
    ) -> Self {
        Self { model, configuration: configuration.into(), run: Box::new(run) }
    }

    /// Explores with this number of threads.
    #[must_use]
    pub fn run(&self, threads: usize) -> Outcome {
        (self.run)(threads)
    }
}

/// The size of the exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// An exploration that takes seconds.
    Short,
    /// An exploration that takes minutes.
    Full,
}

/// The runs of the protocol as it is, each of which must hold.
#[must_use]
pub fn protocol(form: Form) -> Vec<Run> {
    [view_changes(form), synchronisation(form), epoch_changes(form), fast_paths(form), protocol_4()]
        .into_iter()
        .flatten()
        .collect()
}

fn view_changes(form: Form) -> Vec<Run> {
    // Validators, views, sequences.
    let mut sizes = vec![(4, 3, 2), (4, 4, 1), (3, 3, 2), (5, 2, 2)];
    if form == Form::Full {
        sizes.extend([(4, 4, 2), (4, 3, 3), (5, 3, 1), (6, 2, 1), (7, 2, 1)]);
    }
    let mut runs: Vec<Run> = sizes
        .into_iter()
        .map(|(members, views, sequences)| {
            let name = format!("n={members}, {views} views x {sequences} sequences");
            Run::new("view change", name, move |threads| {
                explore(ViewChangeModel::new(members, views, sequences, Mutation::None), threads)
            })
        })
        .collect();
    let (views, sequences) = if form == Form::Full { (3, 2) } else { (2, 2) };
    let name = format!("n=4, {views} views x {sequences} sequences, no reductions");
    runs.push(Run::new("view change", name, move |threads| {
        explore(
            ViewChangeModel::new(4, views, sequences, Mutation::None).strict().unreduced(),
            threads,
        )
    }));
    runs
}

fn synchronisation(form: Form) -> Vec<Run> {
    let last = if form == Form::Full { 4 } else { 3 };
    [(Reports::Newest, "newest reports"), (Reports::Any, "reports in any order")]
        .map(|(reports, name)| {
            Run::new(
                "synchronisation",
                format!("n=4, {} views, {name}", last + 1),
                move |threads| explore(SyncModel::new(last, reports, Mutation::None), threads),
            )
        })
        .into()
}

fn epoch_changes(form: Form) -> Vec<Run> {
    let sizes = match form {
        Form::Short => [
            (Change::Replace, (2, 1), (2, 1)),
            (Change::Remove, (2, 2), (1, 1)),
            (Change::Add, (1, 2), (2, 1)),
        ],
        Form::Full => [
            (Change::Replace, (2, 2), (2, 1)),
            (Change::Remove, (2, 2), (2, 2)),
            (Change::Add, (2, 2), (2, 1)),
        ],
    };
    sizes
        .map(|(change, old, new)| {
            Run::new("epoch change", epoch_name(change, old, new), move |threads| {
                explore(EpochModel::new(change, old, new, Mutation::None), threads)
            })
        })
        .into()
}

fn epoch_name(change: Change, old: (u8, u8), new: (u8, u8)) -> String {
    let change = match change {
        Change::Replace => "4 -> 4 (one replaced)",
        Change::Remove => "4 -> 3",
        Change::Add => "4 -> 5",
        Change::Raise => "raise to protocol 2",
    };
    format!("{change}, {}x{} then {}x{}", old.0, old.1, new.0, new.1)
}

/// The runs with a rule taken away, each of which must fail.
#[must_use]
pub fn mutations() -> Vec<Run> {
    let views = [
        (Mutation::ForgetView, 2, "without the durable view"),
        (Mutation::ForgetPrepare, 2, "without the durable PREPARE"),
        (Mutation::OmitLock, 2, "VIEW-CHANGE without the prepared certificate"),
        (Mutation::LeaderChooses, 2, "the new leader chooses freely"),
        (Mutation::LowestView, 3, "the certificate of the lowest view wins"),
    ];
    let wants = [
        (Mutation::EnterAtWeakQuorum, "entering at w instead of q"),
        (Mutation::FollowOne, "one report is a reason"),
        (Mutation::NeverFollow, "reports are never a reason"),
    ];
    // Views and sequences of the old epoch, and of the new one.
    let epochs = [
        (Mutation::OldVotesCount, (2, 1), (2, 1), "votes of the old epoch count in the new"),
        (Mutation::VotePastReconfig, (2, 2), (2, 1), "voting past a RECONFIG"),
        (Mutation::OpenWhenPrepared, (2, 1), (1, 1), "a prepared RECONFIG opens the epoch"),
    ];
    let views = views.map(|(mutation, views, name)| {
        Run::new("view change", name, move |_| refute(ViewChangeModel::new(4, views, 1, mutation)))
    });
    let wants = wants.map(|(mutation, name)| {
        Run::new("synchronisation", name, move |_| {
            refute(SyncModel::new(3, Reports::Newest, mutation))
        })
    });
    let epochs = epochs.map(|(mutation, old, new, name)| {
        Run::new("epoch change", name, move |_| {
            refute(EpochModel::new(Change::Replace, old, new, mutation))
        })
    });
    views
        .into_iter()
        .chain(wants)
        .chain(epochs)
        .chain(fast_mutations())
        .chain(protocol_4_mutations())
        .collect()
}

/// Six validators with this quorum and the fast path, of which any one lies.
fn six(quorum: u8, views: u8, mutation: Mutation) -> ViewChangeModel {
    ViewChangeModel::new(6, views, 1, mutation).with_quorum(quorum).fast().strict()
}

/// Six validators decide with four. A node that is absent takes no step, so every set of absent
/// nodes is among the explored runs.
fn protocol_4() -> Vec<Run> {
    let (quorum, none) = (smallest_quorum(6), Mutation::None);
    let three_phases = ViewChangeModel::new(6, 2, 1, none).with_quorum(quorum);
    let models = [
        ("n=6, q=4, 2 x 1, three phases", three_phases),
        ("n=6, q=4, 2 x 1, fast path", six(quorum, 2, none)),
    ];
    let views = models.into_iter().map(|(name, model)| {
        Run::new("protocol 4", name, move |threads| explore(model.clone(), threads))
    });
    let clocks = Run::new("protocol 4", "n=6, q=4, clocks", move |threads| {
        explore(ClockModel::new(6, none).with_quorum(quorum), threads)
    });
    views.chain([clocks]).collect()
}

/// Neither the quorum nor the threshold of a candidate has a margin under protocol 4.
fn protocol_4_mutations() -> [Run; 2] {
    [
        ("three of six are a quorum", six(3, 1, Mutation::None)),
        ("a candidate needs one report more", six(4, 2, Mutation::MoreReports)),
    ]
    .map(|(name, model)| Run::new("protocol 4", name, move |_| refute(model.clone())))
}

fn fast(members: u8, views: u8, sequences: u8, mutation: Mutation) -> ViewChangeModel {
    ViewChangeModel::new(members, views, sequences, mutation).fast().strict()
}

fn fast_crash(views: u8, sequences: u8, mutation: Mutation) -> ViewChangeModel {
    ViewChangeModel::crash(views, sequences, mutation).fast().strict()
}

/// The fast path as it is, and with the changes that are harmless.
fn fast_paths(form: Form) -> Vec<Run> {
    let none = Mutation::None;
    // Validators, views, sequences.
    let mut sizes = vec![(4, 3, 1), (4, 2, 2), (3, 3, 2), (5, 2, 1)];
    let mut variants = vec![
        ("n=4, 2 x 1, no reductions", fast(4, 2, 1, none).unreduced()),
        ("crash, 3 x 1", fast_crash(3, 1, none)),
        ("crash, 3 x 1, w reports", fast_crash(3, 1, Mutation::WeakThreshold)),
    ];
    let mut epochs = vec![(Change::Raise, (1, 1), (2, 1)), (Change::Remove, (2, 1), (1, 1))];
    if form == Form::Full {
        sizes.extend([(4, 3, 2), (5, 3, 1), (6, 2, 1)]);
        variants.extend([
            ("n=4, 3 x 1, no reductions", fast(4, 3, 1, none).unreduced()),
            ("n=4, 3 x 1, claims of any view", ViewChangeModel::new(4, 3, 1, none).fast()),
            ("n=4, 3 x 1, more than q heads", fast(4, 3, 1, Mutation::SurplusHeads)),
            ("crash, 3 x 2", fast_crash(3, 2, none)),
        ]);
        epochs.extend([(Change::Raise, (2, 1), (2, 1)), (Change::Remove, (2, 2), (1, 1))]);
    }
    let sizes = sizes.into_iter().map(|(members, views, sequences)| {
        let name = format!("n={members}, {views} views x {sequences} sequences");
        (name, fast(members, views, sequences, none))
    });
    let views = sizes.chain(variants.into_iter().map(|(name, model)| (name.to_owned(), model)));
    let views = views.map(|(name, model)| {
        Run::new("fast path", name, move |threads| explore(model.clone(), threads))
    });
    let epochs = epochs.into_iter().map(|(change, old, new)| {
        Run::new("fast path", epoch_name(change, old, new), move |threads| {
            let model = EpochModel::new(change, old, new, none);
            explore(if change == Change::Raise { model } else { model.fast() }, threads)
        })
    });
    let clocks = (3..=7).map(|members| {
        Run::new("clocks", format!("n={members}"), move |threads| {
            explore(ClockModel::new(members, none), threads)
        })
    });
    views.chain(epochs).chain(clocks).collect()
}

fn fast_mutations() -> Vec<Run> {
    let views = [
        (Mutation::IgnoreReports, 2, "the view change of the three phases"),
        (Mutation::DecideOnFewer, 2, "n - 1 PREPAREs decide"),
        (Mutation::CertificateAlwaysWins, 3, "the certificate always wins (Zyzzyva)"),
        (Mutation::CandidateAlwaysWins, 2, "the candidate always wins"),
        (Mutation::CandidateWinsTies, 2, "the candidate wins ties"),
        (Mutation::CandidateAtHighestView, 3, "a candidate has its highest view"),
        (Mutation::CandidateAtLowestView, 3, "a candidate has its lowest view"),
        (Mutation::CandidateOfOneView, 3, "a candidate's reports are of one view"),
        (Mutation::FewerReports, 2, "a candidate needs one report less"),
        (Mutation::MoreReports, 2, "a candidate needs one report more"),
        (Mutation::UnsignedReports, 2, "reports are not signed"),
        (Mutation::OmitPrePrepare, 2, "the PRE-PREPARE is not reported"),
        (Mutation::ReportFirst, 3, "the first PREPARE is reported"),
        (Mutation::ReportOnce, 3, "a PREPARE is reported only once"),
        (Mutation::ForgetReport, 2, "a power loss takes the report"),
        (Mutation::DropReportEarly, 2, "an unproven execution drops the report"),
    ];
    let views = views.map(|(mutation, views, name)| (name, fast(4, views, 1, mutation)));
    let three = ("n=3 with a liar, w reports", fast(3, 2, 1, Mutation::WeakThreshold));
    let views = views
        .into_iter()
        .chain([three])
        .map(|(name, model)| Run::new("fast path", name, move |_| refute(model.clone())));
    let raise = Run::new("fast path", "n PREPAREs decide before the raise", |_| {
        refute(EpochModel::new(Change::Raise, (2, 1), (1, 1), Mutation::FastBeforeRaise))
    });
    let clocks = [
        (Mutation::OwnClockOnly, "a voter checks only its own clock"),
        (Mutation::AwaitCandidate, "a candidate waits for the local clock"),
    ]
    .map(|(mutation, name)| {
        Run::new("clocks", name, move |_| refute(ClockModel::new(4, mutation)))
    });
    views.chain([raise]).chain(clocks).collect()
}
