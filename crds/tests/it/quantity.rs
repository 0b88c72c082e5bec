//! Kubernetes quantities.

use cretoai_crds::quantity::{same, thousandths};

#[test]
fn quantities_are_compared_by_value() {
    assert!(same("1024Mi", "1Gi"));
    assert!(same("1000m", "1"));
    assert!(same("0.1", "100m"));
    assert!(same("1.5Gi", "1536Mi"));
    assert!(same("12e9", "12G") && same("1E3", "1k") && same("1.5e+3", "1500"));
    assert!(same("1E", "1000P") && same("1Ei", "1024Pi"));
    assert!(same("+20Gi", "20480Mi"));
    assert!(!same("10G", "10Gi"));
    assert!(thousandths("10Gi") > thousandths("10G"));
    for none in [
        "",
        "Gi",
        "1.2.3",
        "-1",
        "++1",
        "1e",
        "1e99",
        "1Ex",
        "10 Gi",
        ".",
        "99999999999999999999999999999999999999999Pi",
    ] {
        assert_eq!(thousandths(none), None, "{none}");
    }
}
