//! Tests when the operator requires the validator pods to be spread over zones, and that a change
//! of this rule restarts no running pod.

use super::{recovery::Setup, *};
use crate::{cluster::view::StatefulSet, names::ZONE};
use cretoai_crds::PROTOCOL_VERSION;

const PODS: &str = "/api/v1/namespaces/apps/pods";

impl Setup {
    /// Returns a running ledger that asks for protocol 4. Each validator has a Node in its zone.
    async fn in_zones(zones: [Option<&str>; 4]) -> Self {
        let (server, _, resource, context) = settled().await;
        let setup = Self { server, resource, context };
        for (ordinal, zone) in zones.into_iter().enumerate() {
            setup.add_node(&format!("host-{ordinal}"), zone);
            setup.schedule(ordinal);
        }
        setup.edit(CLUSTER, &json!({ "metadata": { "annotations": { PROTOCOL_VERSION: "4" } } }));
        setup.reconcile().await;
        setup
    }

    fn add_node(&self, name: &str, zone: Option<&str>) {
        let labels = zone.map(|zone| json!({ ZONE: zone }));
        self.put(&format!("/api/v1/nodes/{name}"), json!({ "metadata": { "labels": labels } }));
    }

    fn schedule(&self, ordinal: usize) {
        let spec = json!({ "nodeName": format!("host-{ordinal}"), "containers": [] });
        self.edit(&format!("{PODS}/prod-{ordinal}"), &json!({ "spec": spec }));
    }

    /// Makes a pod from the newest template, as the StatefulSet controller does.
    fn recreate(&self, ordinal: usize) {
        start_pod(&self.server, ordinal);
        let revision = self.get(SET).unwrap()["status"]["updateRevision"].take();
        let labels = json!({ "controller-revision-hash": revision });
        self.edit(&format!("{PODS}/prod-{ordinal}"), &json!({ "metadata": { "labels": labels } }));
    }

    fn requires_spread(&self) -> bool {
        StatefulSet::new(&self.get(SET).unwrap()).requires_zone_spread()
    }

    /// Returns the paths of the pods that were evicted or deleted.
    fn restarted(&self) -> Vec<String> {
        let writes = self.server.lock().unwrap().writes().into_iter();
        let removals =
            writes.filter(|(method, path)| path.starts_with(PODS) && method != Method::PATCH);
        removals.map(|(_, path)| path).collect()
    }
}

#[tokio::test]
async fn even_spread_is_required_only_where_nodes_have_several_zones() {
    for zones in [[None; 4], [Some("a"); 4], [Some("a"), None, None, None]] {
        let setup = Setup::in_zones(zones).await;
        assert!(!setup.requires_spread(), "{zones:?}");

        setup.add_node("new", Some("b"));
        setup.reconcile().await;
        assert_eq!(setup.requires_spread(), zones[1].is_some(), "{zones:?}");
        assert_eq!(setup.restarted(), [""; 0]);
    }
}

#[tokio::test]
async fn constraints_of_the_spec_stay_as_they_are() {
    let setup = Setup::in_zones(["a", "b", "c", "a"].map(Some)).await;
    assert!(setup.requires_spread());

    let own = json!([{ "maxSkew": 2, "topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway" }]);
    setup.edit_spec(&json!({ "topologySpreadConstraints": own }));
    setup.reconcile().await;
    assert!(!setup.requires_spread());
}

#[tokio::test]
async fn pod_that_its_volume_binds_to_a_crowded_zone_is_scheduled_all_the_same() {
    let setup = Setup::in_zones(["a", "b", "a", "b"].map(Some)).await;
    let path = format!("{PODS}/prod-2");
    let unschedulable =
        json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable" });
    let status = json!({ "phase": "Pending", "podIP": null, "conditions": [unschedulable] });

    setup.recreate(2);
    setup.edit(&path, &json!({ "status": status }));
    setup.reconcile().await;
    setup.reconcile().await;

    assert!(!setup.requires_spread());
    assert_eq!(setup.restarted(), [path.as_str()]);

    setup.recreate(2);
    setup.schedule(2);
    setup.reconcile().await;
    assert!(setup.requires_spread());
    assert_eq!(setup.restarted(), [path]);
}

#[tokio::test]
async fn stated_zones_are_the_minimum_only_while_a_validator_has_no_volume() {
    let setup = Setup::in_zones([Some("a"); 4]).await;
    let min_zones = || StatefulSet::new(&setup.get(SET).unwrap()).min_zones();

    setup.edit_spec(&json!({ "zones": 3 }));
    setup.reconcile().await;
    assert_eq!(min_zones(), None);

    let claim = "/api/v1/namespaces/apps/persistentvolumeclaims/data-prod-3";
    for (phase, expected) in [("Pending", Some(3)), ("Bound", None)] {
        setup.edit(claim, &json!({ "status": { "phase": phase } }));
        setup.reconcile().await;
        assert_eq!(min_zones(), expected, "{phase}");
        assert_eq!(setup.requires_spread(), expected.is_some(), "{phase}");
    }
    assert_eq!(setup.restarted(), [""; 0]);
}

#[tokio::test]
async fn new_ledger_waits_for_its_zones_unless_no_node_has_one() {
    for zone in [Some("a"), None] {
        let (server, resource) = begin();
        let context = context(&server, &Nodes::new());
        let setup = Setup { server, resource: Arc::new(resource), context };
        setup.add_node("only", zone);
        setup.edit_spec(&json!({ "zones": 3 }));

        setup.reconcile().await;
        assert_eq!(StatefulSet::new(&setup.get(SET).unwrap()).min_zones(), zone.map(|_| 3));
    }
}
