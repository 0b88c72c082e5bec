//! Nodes that joined after a restore serve the restored history.

use crate::{
    cluster::{addresses, http, until},
    process::{Process, admin, start_member},
    restored::joined_later,
};
use cretoai_store_harness::until as valid_until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validators_that_joined_after_a_restore_serve_the_restored_payloads() {
    let volume = tempfile::tempdir().unwrap();
    let (_, signed) = joined_later(volume.path());
    let all = addresses(4);
    let start = |n| start_member(n, volume.path(), &all, &admin(), "");
    let _running: Vec<Process> = (0..4).map(start).collect();
    let old = valid_until(40, 0);
    let id = old.id(signed.genesis.origin.unwrap().chain_id);
    for node in &all[..3] {
        let request = format!("GET /v1/payloads/{id}");
        let served = async || {
            let (status, body) = crate::cluster::try_http(node.clients, &request, b"").await?;
            (status == 200).then_some(body)
        };
        assert_eq!(until("a restored payload", served).await, old.data);
        // The node lowers its first record after the write.
        let (_, page) = until("the first record", async || {
            Some(http(node.clients, "GET /v1/records?from=1", b"").await).filter(|it| it.0 == 200)
        })
        .await;
        let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
        assert_eq!(page["records"][0]["sequence"], 1);
    }
}
