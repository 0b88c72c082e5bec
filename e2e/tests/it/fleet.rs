//! Tests of the module `fleet`.

use cretoai_e2e::fleet::{counted, since, writes};

#[test]
fn writes_are_told_from_reads_and_leases() {
    let series = |verb: &str, resource: &str, code: u16, count: u64| {
        format!(
            "apiserver_request_total{{code=\"{code}\",component=\"apiserver\",dry_run=\"\",\
             group=\"\",resource=\"{resource}\",scope=\"resource\",subresource=\"status\",\
             verb=\"{verb}\",version=\"v1\"}} {count}\n"
        )
    };
    let before = counted(&series("PATCH", "pods", 200, 3));
    let after = counted(
        &[
            "# TYPE apiserver_request_total counter\n".to_owned(),
            series("PATCH", "pods", 200, 4),
            series("PATCH", "pods", 409, 1),
            series("PUT", "leases", 200, 9),
            series("GET", "pods", 200, 7),
        ]
        .concat(),
    );
    let asked = since(&before, &after);
    assert_eq!(writes(&asked), ["2 PATCH of pods"]);
    assert_eq!(asked.values().sum::<u64>(), 18);
    assert!(writes(&since(&after, &after)).is_empty());
}
