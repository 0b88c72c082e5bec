//! Whether the model allows what a run of the engine did.
//!
//! The simulator writes down what honest nodes signed, in the order in which it became durable.
//! Each of these steps must be one that the model offers to that node at that moment. If one is
//! not, the engine and the model follow different rules, and the model's exploration says nothing
//! of the engine.
//!
//! A run is longer than the model is large. So each sequence is followed by itself: all below it is
//! executed, and views count from the first in which an honest node voted on it. What lies beyond
//! the model's bounds is counted, and not judged.
//!
//! The file has one line for each epoch and then one for each signature. A member is named by its
//! position, and a digest by any word.
//!
//! ```text
//! epoch 0 members 4 quorum 3 first 0 liars 3
//! fast 0                                     epoch 0 has the fast path
//! prepare 0 1 VIEW SEQUENCE DIGEST ORIGIN    PREPARE or PRE-PREPARE of member 1 in epoch 0
//! commit 0 1 VIEW SEQUENCE DIGEST
//! enter 0 1 VIEW EXECUTED [VIEW DIGEST]      VIEW-CHANGE, with its prepared certificate
//! enter ... voted VIEW DIGEST                the same, and its last PREPARE
//! ```

use crate::mutation::Mutation;
use crate::steps::{Step, Values, apply, steps};
use crate::votes::{Committee, FRESH, HONEST, LEFT, Prepared, VIEWS, Votes, digest};
use std::collections::{BTreeMap, BTreeSet};

/// The result of a run that the model allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// The steps that the model offers.
    pub steps: usize,
    /// The signatures beyond the model's bounds.
    pub beyond: usize,
}

/// A view and a digest.
type Claim<'a> = (u64, &'a str);

/// A signature of an honest member.
#[derive(Clone, Copy, Debug)]
enum Signed<'a> {
    Prepare { view: u64, sequence: u64, digest: &'a str, origin: u64 },
    Commit { view: u64, sequence: u64, digest: &'a str },
    Enter { view: u64, executed: u64, prepared: Option<Claim<'a>>, voted: Option<Claim<'a>> },
}

/// The signatures of honest members in one epoch.
#[derive(Debug)]
struct Epoch<'a> {
    members: u8,
    quorum: u8,
    first: u8,
    liars: Vec<u8>,
    fast: bool,
    signed: Vec<(u8, Signed<'a>)>,
}

/// Follows a run.
///
/// # Errors
/// The first step that the model does not allow, or the first line that cannot be read.
pub fn accept(run: &str) -> Result<Accepted, String> {
    let mut accepted = Accepted::default();
    for (number, epoch) in read(run)? {
        if usize::from(epoch.members).saturating_sub(epoch.liars.len()) > HONEST {
            accepted.beyond += epoch.signed.len();
            continue;
        }
        let sequences: BTreeSet<u64> = epoch.signed.iter().filter_map(|(_, s)| s.about()).collect();
        for sequence in sequences {
            follow(&epoch, sequence, &mut accepted)
                .map_err(|refused| format!("epoch {number}, sequence {sequence}: {refused}"))?;
        }
    }
    Ok(accepted)
}

impl Signed<'_> {
    /// The sequence that a vote is about.
    const fn about(&self) -> Option<u64> {
        match self {
            Self::Prepare { sequence, .. } | Self::Commit { sequence, .. } => Some(*sequence),
            Self::Enter { .. } => None,
        }
    }

    const fn view(&self) -> u64 {
        match self {
            Self::Prepare { view, .. } | Self::Commit { view, .. } | Self::Enter { view, .. } => {
                *view
            }
        }
    }
}

/// Follows the votes on one sequence, and the view changes between them.
fn follow(epoch: &Epoch<'_>, sequence: u64, accepted: &mut Accepted) -> Result<(), String> {
    let votes_on = || epoch.signed.iter().filter(|(_, s)| s.about() == Some(sequence));
    let views = || votes_on().map(|(_, signed)| signed.view());
    let (Some(first), Some(last)) = (views().min(), views().max()) else { return Ok(()) };
    let leader = (u64::from(epoch.first) + first) % u64::from(epoch.members);
    let mut committee = Committee::new(epoch.members, &epoch.liars, leader as u8, VIEWS as u8, 1);
    committee.quorum = epoch.quorum;
    if epoch.fast {
        committee.enable_fast_path(Mutation::None);
    }
    let mut votes = Votes::default();
    let mut names = Names::default();
    for (member, signed) in &epoch.signed {
        let is_about = match signed.about() {
            Some(about) => about == sequence,
            None => signed.view() > first && signed.view() <= last,
        };
        if !is_about {
            continue;
        }
        let Some(node) = committee.honest.iter().position(|honest| honest == member) else {
            return Err(format!("member {member} is no honest member"));
        };
        let view = signed.view() - first;
        let step = match *signed {
            _ if view >= VIEWS as u64 => None,
            // The node reports more than this sequence and no longer votes on it, so it might as
            // well be down.
            Signed::Enter { executed, .. } if executed >= sequence => {
                votes.view[node] = LEFT;
                continue;
            }
            Signed::Enter { executed, prepared, voted, .. } => {
                let known = |claim: Option<Claim<'_>>| {
                    let claim = claim.filter(|_| executed + 1 == sequence);
                    claim.map_or(Some(Prepared::NONE), |(view, digest)| {
                        Some(Prepared::new(view.checked_sub(first)? as u8, names.of(digest)?))
                    })
                };
                known(prepared).zip(known(voted)).map(|(prepared, voted)| Step::Enter {
                    node: node as u8,
                    view: view as u8,
                    executed: 0,
                    prepared,
                    voted,
                })
            }
            Signed::Prepare { digest, origin, .. } => names
                .name(digest, origin.saturating_sub(first))
                .map(|digest| Step::Prepare { node: node as u8, sequence: 1, digest }),
            Signed::Commit { digest, .. } => names.of(digest).map(|digest| Step::Commit {
                node: node as u8,
                sequence: 1,
                digest,
            }),
        };
        let Some(step) = step else {
            // Later steps may depend on this one.
            accepted.beyond += 1;
            return Ok(());
        };
        let mut allowed = Vec::new();
        steps(&votes, &committee, Values::Alike, 1, Mutation::None, &mut allowed);
        if !allowed.contains(&step) {
            return Err(format!(
                "the model does not allow that member {}, with view {first} as view 0 and this \
                 sequence as sequence 1",
                step.describe(&votes, *member)
            ));
        }
        votes = apply(&votes, &committee, step, Mutation::None);
        accepted.steps += 1;
    }
    Ok(())
}

/// The digests of one sequence, as the model names them.
#[derive(Default)]
struct Names<'a>(BTreeMap<&'a str, u8>);

impl<'a> Names<'a> {
    fn of(&self, word: &str) -> Option<u8> {
        self.0.get(word).copied()
    }

    /// The name of a digest, which it gets from its first vote. Nothing for more than the model
    /// knows.
    fn name(&mut self, word: &'a str, origin: u64) -> Option<u8> {
        if let Some(known) = self.of(word) {
            return Some(known);
        }
        let origin = u8::try_from(origin).ok().filter(|origin| usize::from(*origin) < VIEWS)?;
        let names = (0..FRESH).map(|choice| digest(origin, choice));
        let name = names.into_iter().find(|name| !self.0.values().any(|known| known == name))?;
        self.0.insert(word, name);
        Some(name)
    }
}

fn read(run: &str) -> Result<BTreeMap<u64, Epoch<'_>>, String> {
    let mut epochs = BTreeMap::new();
    for (number, line) in (1..).zip(run.lines()) {
        read_line(line, &mut epochs)
            .ok_or_else(|| format!("line {number} is not understood: {line:?}"))?;
    }
    Ok(epochs)
}

fn read_line<'a>(line: &'a str, epochs: &mut BTreeMap<u64, Epoch<'a>>) -> Option<()> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |index: usize| words.get(index)?.parse::<u64>().ok();
    let small = |index: usize| words.get(index)?.parse::<u8>().ok();
    let epoch = number(1)?;
    if words.first() == Some(&"epoch") {
        let liars = words.get(9..)?.iter().map(|liar| liar.parse().ok()).collect::<Option<_>>()?;
        let (members, quorum, first) = (small(3)?, small(5)?, small(7)?);
        epochs.insert(
            epoch,
            Epoch { members, quorum, first, liars, fast: false, signed: Vec::new() },
        );
        return (members > 0).then_some(());
    }
    if words.first() == Some(&"fast") {
        epochs.get_mut(&epoch)?.fast = true;
        return Some(());
    }
    let (member, view) = (small(2)?, number(3)?);
    let signed = match *words.first()? {
        "prepare" => Signed::Prepare {
            view,
            sequence: number(4)?,
            digest: words.get(5)?,
            origin: number(6)?,
        },
        "commit" => Signed::Commit { view, sequence: number(4)?, digest: words.get(5)? },
        "enter" => {
            let claim = |words: &[&'a str]| match words {
                [] => Some(None),
                [view, digest] => Some(Some((view.parse().ok()?, *digest))),
                _ => None,
            };
            let mut claims = words.get(5..)?.splitn(2, |word| *word == "voted");
            let prepared = claim(claims.next()?)?;
            let voted = claim(claims.next().unwrap_or_default())?;
            Signed::Enter { view, executed: number(4)?, prepared, voted }
        }
        _ => return None,
    };
    epochs.get_mut(&epoch)?.signed.push((member, signed));
    Some(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FOUR: &str = "epoch 0 members 4 quorum 3 first 0 liars 3\n";

    fn run(lines: &[&str]) -> Result<Accepted, String> {
        accept(&(FOUR.to_owned() + &lines.join("\n")))
    }

    #[test]
    fn a_decision_and_a_view_change_that_keeps_it_are_allowed() {
        // Member 1 leads view 5, and member 2 leads view 6.
        let lines = [
            "prepare 0 1 5 9 x 5",
            "prepare 0 0 5 9 x 5",
            "commit 0 0 5 9 x",
            "enter 0 0 6 8 5 x",
            "enter 0 1 6 8",
            "enter 0 2 6 7",
            "prepare 0 2 6 9 x 5",
        ];
        assert_eq!(run(&lines).unwrap(), Accepted { steps: 7, beyond: 0 });
    }

    #[test]
    fn a_commit_without_a_certificate_is_refused_by_name() {
        let refused = run(&["prepare 0 0 0 1 x 0", "commit 0 0 0 1 x"]).unwrap_err();
        assert!(refused.contains("sequence 1") && refused.contains("sends COMMIT"), "{refused}");
    }

    #[test]
    fn another_digest_than_the_one_that_may_be_decided_is_refused() {
        let decided = [
            "prepare 0 0 0 1 x 0",
            "prepare 0 1 0 1 x 0",
            "prepare 0 2 0 1 x 0",
            "commit 0 0 0 1 x",
            "commit 0 1 0 1 x",
            "enter 0 0 1 0 0 x",
            "enter 0 1 1 0 0 x",
            "enter 0 2 1 0",
        ];
        let again = |digest: &str| {
            let vote = format!("prepare 0 1 1 1 {digest}");
            let lines: Vec<&str> = decided.iter().copied().chain([vote.as_str()]).collect();
            run(&lines)
        };
        assert_eq!(again("x 0").unwrap().steps, 9);
        assert!(again("y 1").unwrap_err().contains("view 1"));
    }

    #[test]
    fn a_fast_decision_must_be_reported_and_proposed_again() {
        let after = |last: &[&str]| {
            let decided = [
                "fast 0",
                "prepare 0 0 0 1 x 0",
                "prepare 0 1 0 1 x 0",
                "prepare 0 2 0 1 x 0",
                "commit 0 2 0 1 x",
                "enter 0 0 1 0 voted 0 x",
            ];
            run(&[&decided, last].concat())
        };
        let reported = "enter 0 1 1 0 voted 0 x";
        let again = after(&[reported, "enter 0 2 1 0 0 x voted 0 x", "prepare 0 1 1 1 x 0"]);
        assert_eq!(again.unwrap(), Accepted { steps: 8, beyond: 0 });
        assert!(after(&[reported, "prepare 0 1 1 1 y 1"]).unwrap_err().contains("sends PREPARE"));
        assert!(after(&["enter 0 1 1 0", "prepare 0 1 1 1 x 0"]).unwrap_err().contains("enters"));
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        assert!(accept("nonsense 1 2").unwrap_err().contains("line 1"));
    }
}
