//! Tests which nodes a backup reads when the chain has lost its quorum.

use crate::{
    backup::plan::upload,
    cluster::status::condition,
    testing::{World, report},
};

#[test]
fn backup_reads_the_survivors_whenever_no_node_is_ready() {
    let mut view = World::alive(4).view();
    let survivors = [("prod-0", 90), ("prod-1", 94)].map(|(name, sequence)| {
        let mut status = report(name, sequence, "h");
        status.ready = false;
        (([10, 0, 0, 1], 9000).into(), status)
    });

    for value in ["True", "Unknown", "False"] {
        let mut conditions = view.cluster.status.conditions.iter_mut();
        conditions.find(|found| found.type_ == condition::QUORUM).unwrap().status = value.into();
        let planned = upload(&view, &survivors, &[]);
        let sources = Vec::from_iter(planned.sources.iter().map(|source| source.pod.as_str()));
        assert_eq!((sources, planned.has_quorum), (vec!["prod-1", "prod-0"], false), "{value}");
    }
}
