//! Tests the protocol version that a chain starts with, when it is raised, and images that cannot
//! run it.

use super::*;
use cretoai_control::{gateway::CONFIG_PATH, report::StorageStatus};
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
        first_reconciles(&setup.server, &setup.resource, &setup.context, 0).await;
        setup
    }

    /// Bootstraps a cluster whose chain begins with protocol 1.
    async fn on_protocol_1(newer: usize, change: Value) -> Self {
        let mut setup = Self::new(newer, change).await;
        setup.patch(&pinned("1"));
        setup.settle().await;
        setup.patch(&json!({ "metadata": { "annotations": null } }));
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

fn pinned(version: &str) -> Value {
    json!({ "metadata": { "annotations": { PROTOCOL_VERSION: version } } })
}

#[tokio::test]
async fn new_chain_names_the_newest_version_in_its_genesis_unless_it_is_pinned() {
    for (change, expected) in [(json!({}), 4), (pinned("3"), 3)] {
        let mut setup = Setup::new(4, change).await;
        setup.nodes.version = "0.10.0";
        *setup.nodes.newest.lock().unwrap() = 4;

        let status = setup.settle().await;

        let genesis = setup.nodes.genesis.lock().unwrap().clone().unwrap().genesis;
        assert_eq!(genesis.protocol, expected);
        assert_eq!((&status["protocolVersion"], &status["epoch"]), (&json!(expected), &json!(0)));
        assert_eq!(reason(&status, "Progressing"), ("False", "Settled"));
        let log = setup.server.lock().unwrap().writes();
        let patches = log.iter().filter(|write| **write == (Method::PATCH, GENESIS.into()));
        assert_eq!(patches.count(), 1, "only its retention is set");
    }
}

#[tokio::test]
async fn older_chain_is_raised_to_3_once_its_nodes_support_that_and_never_to_4() {
    let mut setup = Setup::on_protocol_1(4, json!({})).await;
    assert_eq!(setup.settle().await["protocolVersion"], 1);

    *setup.nodes.newest.lock().unwrap() = 4;
    setup.settle().await;
    let status = setup.settle().await;
    assert_eq!((setup.nodes.protocol(), reason(&status, "Progressing").1), (3, "Settled"));
}

#[tokio::test]
async fn late_validator_delays_the_raise_and_blocks_nothing() {
    let mut setup = Setup::on_protocol_1(4, json!({})).await;
    *setup.nodes.newest.lock().unwrap() = 3;
    setup.nodes.opening = Some(3);

    let status = setup.settle().await;
    assert_eq!((reason(&status, "Ready").0, setup.nodes.protocol()), ("True", 1));
    assert_eq!(reason(&status, "Stalled").0, "False");

    setup.nodes.opening = None;
    assert_eq!(setup.settle().await["protocolVersion"], 3);
}

#[tokio::test]
async fn pinned_chain_is_not_raised_until_the_annotation_is_removed() {
    let mut setup = Setup::new(4, pinned("1")).await;
    *setup.nodes.newest.lock().unwrap() = 3;

    let status = setup.settle().await;
    assert_eq!((setup.nodes.protocol(), reason(&status, "Progressing").1), (1, "ProtocolPending"));
    setup.server.lock().unwrap().objects.remove(GENESIS);
    assert_eq!(setup.settle().await["protocolVersion"], 1, "with a recreated genesis");

    setup.patch(&json!({ "metadata": { "annotations": null } }));
    assert_eq!(setup.settle().await["protocolVersion"], 3);
}

#[tokio::test]
async fn older_image_is_rolled_out_before_the_raise_and_held_after_it() {
    let mut setup = Setup::on_protocol_1(0, image("node:old")).await;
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
async fn pinned_gateway_that_is_too_old_is_reported_and_delays_the_raise() {
    let mut setup = Setup::on_protocol_1(4, json!({})).await;
    *setup.nodes.newest.lock().unwrap() = 4;
    setup.patch(&pinned("4"));
    setup.patch(&json!({ "spec": { "api": { "image": "api:pinned" } } }));

    // No pod runs that image yet, so it may be too old.
    setup.settle().await;
    assert_eq!(setup.nodes.protocol(), 1);

    let names = crate::names::Names::new("apps", "prod");
    let labels = crate::resources::gateway_managed_selector(&names);
    let pod = json!({
        "metadata": { "name": "gateway", "labels": labels },
        "spec": { "containers": [{ "name": "api", "image": "api:pinned" }] },
        "status": { "phase": "Running", "podIP": "233.252.0.9" },
    });
    let path = "/api/v1/namespaces/apps/pods/gateway".to_owned();
    setup.server.lock().unwrap().objects.insert(path, pod);

    setup.nodes.pod_reports.lock().unwrap().insert(CONFIG_PATH, json!({ "tokens": [] }));
    let status = setup.settle().await;
    assert_eq!(reason(&status, "Stalled"), ("True", "ImageTooOld"), "{status}");
    assert_eq!(setup.nodes.protocol(), 1);

    setup.nodes.pod_reports.lock().unwrap().insert(CONFIG_PATH, json!({ "protocol": 4 }));
    let status = setup.settle().await;
    assert_ne!(reason(&status, "Stalled").1, "ImageTooOld");
    assert_eq!(setup.nodes.protocol(), 4);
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
