//! Large records, which one node streams and the others confirm by a hash.

use crate::world::{Manner, World, gateway};
use cretoai_client::api::RecordPage;
use cretoai_http_api::StreamForm;
use cretoai_test_support::poll::until_true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_is_asked_for_the_records_and_the_others_for_hashes() {
    let world = World::new([Manner::Honest; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    crate::follows(&gateway, 4).await;

    let mut asked = world.stream_requests();
    asked.sort();
    let expected = [StreamForm::Binary, StreamForm::Hash, StreamForm::Hash, StreamForm::Hash];
    assert_eq!(asked, expected.map(StreamForm::media_type));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_forges_or_withholds_large_records_only_delays_them() {
    for manner in [Manner::Lies, Manner::Starting] {
        let world = World::new([manner, Manner::Honest, Manner::Honest, Manner::Honest]).await;
        world.stream_first(0);
        let (client, gateway) = gateway(&world, &[]).await;
        crate::follows(&gateway, 4).await;
        assert_eq!(world.stream_requests()[0], StreamForm::Binary.media_type());

        world.enlarge_records();
        (0..3).for_each(|number| world.decide(number));
        let has_all = async || crate::metrics(&gateway).await.contains("cretoai_api_sequence 3\n");
        until_true("the third record", has_all).await;
        let page: RecordPage = client.get("/v1/records?from=1").await.unwrap().json().unwrap();
        assert!(page.records == world.records(), "{manner:?}");
    }
}
