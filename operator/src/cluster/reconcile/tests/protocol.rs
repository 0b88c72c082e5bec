//! The protocol version at bootstrap, and images that cannot run it.

use super::*;
use cretoai_control::report::StorageStatus;
use cretoai_crds::PROTOCOL_VERSION;

struct Setup {
    server: Shared,
    nodes: Nodes,
    resource: Arc<CretoCluster>,
    context: Arc<Context>,
}

impl Setup {
    /// Bootstraps a cluster of which `newer` nodes support version 2.
    async fn new(newer: usize, change: Value) -> Self {
        let (server, resource) = begin();
        let nodes = Nodes::new();
        let context = context(&server, &nodes);
        let setup = Self { server, nodes, resource: Arc::new(resource), context };
        *setup.nodes.newer.lock().unwrap() = newer;
        setup.patch(&change);
        first_passes(&setup.server, &setup.resource, &setup.context, 0).await;
        setup
    }

    fn patch(&self, change: &Value) {
        merge(self.server.lock().unwrap().objects.get_mut(CLUSTER).unwrap(), change);
    }

    /// Reconciles with a restarted operator, and returns the status.
    async fn settle(&mut self) -> Value {
        self.context = context(&self.server, &self.nodes);
        for _ in 0..3 {
            reconcile(Arc::clone(&self.resource), Arc::clone(&self.context)).await.unwrap();
        }
        self.server.lock().unwrap().objects[CLUSTER]["status"].clone()
    }

    fn image(&self) -> Value {
        let server = self.server.lock().unwrap();
        server.objects[SET]["spec"]["template"]["spec"]["containers"][0]["image"].clone()
    }
}

fn reason<'a>(status: &'a Value, kind: &str) -> (&'a str, &'a str) {
    let mut conditions = status["conditions"].as_array().unwrap().iter();
    let found = conditions.find(|condition| condition["type"] == kind).unwrap();
    (found["status"].as_str().unwrap(), found["reason"].as_str().unwrap())
}

fn image(name: &str) -> Value {
    json!({ "spec": { "image": name } })
}

#[tokio::test]
async fn new_cluster_is_raised_by_the_reconcile_that_reports_it_ready() {
    let spec = json!({ "spec": { "storage": { "retentionPolicy": "Delete" } } });
    let mut setup = Setup::new(4, spec).await;
    *setup.nodes.newest.lock().unwrap() = 3;
    reconcile(Arc::clone(&setup.resource), Arc::clone(&setup.context)).await.unwrap();
    let status = setup.server.lock().unwrap().objects[CLUSTER]["status"].clone();
    assert_eq!((reason(&status, "Ready").0, setup.nodes.protocol()), ("True", 3));
    assert_eq!(setup.nodes.genesis.lock().unwrap().as_ref().unwrap().genesis.protocol, 1);
    let status = setup.settle().await;
    assert_eq!((&status["protocolVersion"], &status["epoch"]), (&json!(3), &json!(1)));
    assert_eq!(reason(&status, "Progressing"), ("False", "Settled"));
    let log = setup.server.lock().unwrap().writes();
    assert!(!log.contains(&(Method::PATCH, GENESIS.into())), "the genesis is written once");
}

#[tokio::test]
async fn new_cluster_with_an_image_of_0_4_reaches_version_2_and_keeps_it_after_an_upgrade() {
    let mut setup = Setup::new(4, json!({})).await;
    assert_eq!(setup.settle().await["protocolVersion"], 2);
    *setup.nodes.newest.lock().unwrap() = 3;
    let status = setup.settle().await;
    assert_eq!((setup.nodes.protocol(), reason(&status, "Progressing").1), (2, "ProtocolPending"));
}

#[tokio::test]
async fn late_validator_delays_the_raise_and_blocks_nothing() {
    let mut setup = Setup::new(4, json!({})).await;
    setup.nodes.opening = Some(3);
    let status = setup.settle().await;
    assert_eq!((reason(&status, "Ready").0, setup.nodes.protocol()), ("True", 1));
    assert_eq!(reason(&status, "Stalled").0, "False");
    setup.nodes.opening = None;
    assert_eq!(setup.settle().await["protocolVersion"], 2);
}

#[tokio::test]
async fn existing_chain_is_never_raised_without_a_request() {
    let pinned = json!({ "metadata": { "annotations": { PROTOCOL_VERSION: "1" } } });
    for (newer, change) in [(0, json!({})), (4, pinned)] {
        let mut setup = Setup::new(newer, change).await;
        assert_eq!(setup.settle().await["protocolVersion"], 1);
        *setup.nodes.newer.lock().unwrap() = 4;
        setup.patch(&json!({ "metadata": { "annotations": null } }));
        assert_eq!(reason(&setup.settle().await, "Progressing").1, "ProtocolPending");
        setup.server.lock().unwrap().objects.remove(GENESIS);
        assert_eq!(setup.settle().await["protocolVersion"], 1, "with a recreated genesis");
        setup.patch(&json!({ "status": null }));
        assert_eq!(setup.settle().await["protocolVersion"], 1, "after the loss of the status");
    }
}

#[tokio::test]
async fn older_image_is_rolled_out_before_the_raise_and_held_after_it() {
    let mut setup = Setup::new(0, image("node:old")).await;
    setup.settle().await;
    for (name, newer) in [("node:new", 4), ("node:old", 0), ("node:new", 4)] {
        setup.patch(&image(name));
        *setup.nodes.newer.lock().unwrap() = newer;
        setup.settle().await;
        assert_eq!(setup.image(), name);
    }
    setup.patch(&json!({ "metadata": { "annotations": { PROTOCOL_VERSION: "2" } } }));
    assert_eq!(setup.settle().await["protocolVersion"], 2);
    for older in ["node:old", "other/node:0.1.0"] {
        setup.patch(&image(older));
        let status = setup.settle().await;
        assert_eq!(setup.image(), "node:new");
        assert_eq!(reason(&status, "Stalled"), ("True", "ImageTooOld"), "{older}");
        assert_eq!(reason(&status, "Ready").0, "True");
    }
    setup.patch(&image("node:newer"));
    assert_eq!(reason(&setup.settle().await, "Stalled").0, "False");
    assert_eq!(setup.image(), "node:newer");
}

#[tokio::test]
async fn forecast_reaches_the_status_and_new_measurements_cause_no_write() {
    let mut setup = Setup::new(4, json!({})).await;
    let forecast = |growth, days| StorageStatus {
        growth_bytes_per_day: Some(growth),
        days_until_full: Some(days),
        ..StorageStatus::default()
    };
    setup.nodes.storage = Some(forecast(5_000, 200));
    let storage = setup.settle().await["storage"].clone();
    assert_eq!(storage, json!({ "growthBytesPerDay": 5_000, "daysUntilFull": 200 }));
    setup.server.lock().unwrap().log.clear();
    setup.nodes.storage = Some(forecast(5_100, 196));
    setup.settle().await;
    assert_eq!(setup.server.lock().unwrap().writes(), []);
}
