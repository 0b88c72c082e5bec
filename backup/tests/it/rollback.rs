//! A restore manifest that is applied again after the restored cluster has lived on.

use crate::{bucket, chain::Chain, mock::Mock, retention::command};
use cretoai_backup::manifest::Manifest;
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};

#[tokio::test]
async fn restore_is_refused_if_the_cluster_had_a_later_chain_since_the_request() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let open = |chain| bucket("chains", &mock.url).repository(chain).unwrap();
    let (repository, later_chain) = (open(chain.id), Hash([7; 32]));
    let id = chain.grow(2, 0).verified_backup(&repository, "apps/prod").await;
    let (made_at, cluster) = (Timestamp::now(), "apps/prod (continuous)".to_owned());
    let restored = repository.manifest(&id).await.unwrap();
    let later = Manifest { chain_id: later_chain, made_at, cluster, ..restored };
    let later = open(later_chain).publish(&later).await.unwrap();
    open(later_chain).mark_verified(&later).await.unwrap();

    let writer = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&writer, [8; 32]).unwrap();
    // This listener closes each connection, so a restore that passes the check fails there.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = format!("--node={}={}", listener.local_addr().unwrap(), Hash::ZERO);
    let _closes = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let writer = format!("--writer={}", writer.path().display());
    let at = |offset| format!("--requested-at={}", made_at + SignedDuration::from_secs(offset));
    for (arguments, is_refused) in [
        (&["latest", "--cluster=apps/prod"][..], true),
        (&[&id, "--cluster=apps/prod"], false),
        (&[&id, "--cluster=apps/prod", &at(-1)], true),
        (&[&id, "--cluster=apps/prod", &at(1)], false),
        (&[&id, "--cluster=apps/other"], false),
    ] {
        let arguments = [&["restore", &node, &writer], arguments].concat();
        let error = command(&mock, &chain, &arguments).await.unwrap_err();
        let expected = if is_refused { later.as_str() } else { "the node:" };
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}
