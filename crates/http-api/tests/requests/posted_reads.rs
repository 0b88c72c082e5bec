//! Reads whose parameters are in the body of a POST.

use super::{JSON, finding};
use axum::{body::Body, http::Request};
use cretoai_client::FORM;
use cretoai_entry::EntryView;

const AS_FORM: [(&str, &str); 1] = [("content-type", FORM)];

#[tokio::test]
async fn posted_read_gets_the_response_of_its_get() {
    let api = finding(vec![EntryView::default(); 3], 0);
    for (path, parameters, status) in [
        ("/v1/entries", "limit=2", 200),
        ("/v1/entries", "", 200),
        ("/v1/entries", "limit=0", 400),
        ("/v1/entries", "chain=none", 400),
        ("/v1/export", "format=csv&column=id", 200),
        ("/v1/counts", "interval=1", 400),
    ] {
        let get = api.get(&format!("{path}?{parameters}")).await;
        let post = api.post(path, &AS_FORM, parameters).await;
        assert_eq!((post.status, &post.text), (status, &get.text), "{path} {parameters}");
        assert_eq!(post.headers, get.headers, "{path} {parameters}");
    }
}

#[tokio::test]
async fn unusable_body_is_refused_and_never_taken_for_a_search_without_filters() {
    let api = finding(vec![EntryView::default()], 0);
    let event = r#"{"user":"ada"}"#;
    api.post("/v1/entries", &[JSON], event).await.assert_error(415, FORM);
    api.post("/v1/entries", &AS_FORM, event).await.assert_error(400, "bad_query");
    api.post("/v1/entries?limit=1", &AS_FORM, "limit=2").await.assert_error(400, "bad_query");
    for value in ["a".repeat(32 << 10), "#".repeat(30 << 10)] {
        api.post("/v1/entries", &AS_FORM, format!("q={value}"))
            .await
            .assert_error(413, "too_large");
    }
    assert!(api.submitted().is_empty());
    let refused = api.send(Request::put("/v1/counts").body(Body::empty()).unwrap()).await;
    assert_eq!(Vec::from_iter(refused.headers.get_all("allow")), ["GET,HEAD,POST"]);
}
