//! Tests of the module `scenarios::audit`.

use cretoai_e2e::scenarios::audit::events;

#[test]
fn equal_copies_count_once_and_a_changed_copy_is_an_error() {
    let logged = r#"{"kind":"Event","apiVersion":"v1","auditID":"a","verb":"get"}"#;
    let count = |copy| events([logged, copy].into_iter()).ok().map(|events| events.len());
    assert_eq!(count(r#"{"auditID":"a","verb":"get"}"#), Some(1));
    assert_eq!(count(r#"{"auditID":"b","verb":"get"}"#), Some(2));
    assert_eq!(count(r#"{"auditID":"a","verb":"list"}"#), None);
}
