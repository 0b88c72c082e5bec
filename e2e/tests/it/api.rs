//! Tests of the module `api`.

use cretoai_e2e::api::metric;

#[test]
fn metrics_are_summed_over_their_labels() {
    let text = "# HELP a b\na 1\na_total 7\nrefused{port=\"9000\",reason=\"x\"} 2\n\
        refused{port=\"9000\",reason=\"y\"} 3\nrefused{port=\"9001\",reason=\"x\"} 4\n";
    assert_eq!(metric(text, "a", ""), 1.0);
    assert_eq!(metric(text, "refused", "port=\"9000\""), 5.0);
    assert_eq!(metric(text, "refused", ""), 9.0);
    assert_eq!(metric(text, "none", ""), 0.0);
}
