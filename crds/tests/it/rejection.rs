//! Tests how the API server's rejections map to the reasons of the condition `Admitted`.

use cretoai_crds::conditions::RejectionReason::{self, *};

#[test]
fn responses_of_the_api_server_are_classified() {
    for (response, reason) in [
        ("pods \"a\" is forbidden: exceeded quota: labels, requested: pods=1", QuotaExceeded),
        ("secrets is forbidden: User \"operator\" cannot create resource", Forbidden),
        ("ValidatingAdmissionPolicy denied request: needs the label team", MetadataRejected),
        ("pods \"a\" is forbidden: violates PodSecurity \"restricted:latest\"", SpecRejected),
    ] {
        assert_eq!(RejectionReason::classify(response), reason, "{response}");
    }
}
