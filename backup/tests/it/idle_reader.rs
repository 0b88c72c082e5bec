//! What a history reader without requests costs, and that it is current for the next one.

use crate::{
    faulty_store::FaultyStore,
    reader::{TIMEOUT, chain_of},
};
use cretoai_backup::reader::{Reader, serve::serve_probes};
use cretoai_client::{Credentials, Server};
use cretoai_serve::{Limits, Listener};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time};

#[tokio::test]
async fn idle_reader_lists_little_and_looks_for_orders_before_it_responds() {
    let (chain, store) = (chain_of(2), Arc::<FaultyStore>::default());
    chain.verified_backup(&store.process(&chain), "prod").await;
    let reader = Reader::new(store.process(&chain), 0);
    let follower = Arc::clone(&reader);
    tokio::spawn(async move { follower.follow().await });
    time::pause();
    time::sleep(Duration::from_mins(10)).await;
    store.faults().requests.clear();
    time::sleep(Duration::from_hours(24)).await;
    time::resume();
    let requests = std::mem::take(&mut store.faults().requests).len();
    assert!((2000..4000).contains(&requests), "{requests} requests in a day");

    let address = ([127, 0, 0, 1], 0).into();
    let listener = Listener::bind(address, "reader", Limits::new(4)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (_open, closing) = watch::channel(false);
    tokio::spawn(serve_probes(listener, reader, closing));
    let probes = Server::new(&url, &Credentials::default()).unwrap();
    let orders = format!("{}/erasures", chain.id).into();
    for (path, lists_orders) in [("/status", false), (cretoai_erasure::PATH, true)] {
        probes.get(path, TIMEOUT).await.unwrap().success().unwrap();
        assert_eq!(store.take_requests(&orders) > 0, lists_orders, "{path}");
    }
}
