//! Tests of the module `scenarios::prometheus`.

use cretoai_e2e::scenarios::prometheus::hastened;

#[test]
fn durations_pass_faster_and_nothing_else_changes() {
    let rule =
        "for: 1m\nexpr: rate(a{port=~\"9000|90\"}[5m] offset 30s) > 0.5 # 6h, 1d, 10 s, 5 ms";
    let fast = "for: 2000ms\nexpr: rate(a{port=~\"9000|90\"}[10000ms] offset 1000ms) > 0.5 # \
        720000ms, 2880000ms, 10 s, 5 ms";
    assert_eq!(hastened(rule), fast);
}
