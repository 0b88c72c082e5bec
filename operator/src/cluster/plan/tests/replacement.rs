//! Tests the plans while `kubectl creto restore --lost-quorum` replaces a chain: the operator first
//! fences it off from clients, and then does not repair what the plugin deletes.

use super::*;
use crate::resources::{Key, Kind};
use cretoai_crds::replacement::ANNOTATION;
use cretoai_types::Hash;

fn chain_id(world: &World) -> String {
    world.resource.status.as_ref().unwrap().chain_id.clone().unwrap()
}

fn annotate(world: &mut World, value: String) {
    world.resource.metadata.annotations = Some([(ANNOTATION.into(), value)].into());
}

#[test]
fn fence_holds_when_the_quorum_returns_and_ends_with_its_annotation() {
    for api in [json!(null), json!({ "clients": [] })] {
        let mut world = World::alive(4);
        world.resource.spec.api = serde_json::from_value(api).unwrap();
        world.settle(5);
        let gateway_keys =
            |world: &World| Vec::from_iter(world.disks.values().map(|disk| disk.gateway));
        let specs = |world: &World| {
            Vec::from_iter(world.live.values().map(|object| object["spec"].clone()))
        };
        let before = (gateway_keys(&world), specs(&world));

        annotate(&mut world, "another chain".into());
        assert_eq!(world.plan().steps, []);

        let chain = chain_id(&world);
        annotate(&mut world, chain);
        for is_cut_off in [true, false] {
            for pod in world.pods.values_mut().take(2) {
                pod.isolated = is_cut_off;
                pod.reachable = !is_cut_off;
            }
            world.settle(2);
            world.remember();
            world.settle(1);

            let spec = |kind, name: &str| &world.live[&Key { kind, name: name.into() }]["spec"];
            match world.resource.spec.api {
                Some(_) => assert_eq!(spec(Kind::Deployment, "prod-api")["replicas"], 0),
                None => {
                    assert!(spec(Kind::Service, "prod-api")["selector"][ANNOTATION].is_string())
                }
            }
            for (port, is_closed) in [("api", true), ("peers", is_cut_off), ("control", false)] {
                let name = world.view().cluster.names.network_policy(port);
                assert_eq!(spec(Kind::NetworkPolicy, &name)["ingress"].is_null(), is_closed);
            }

            let conditions = &world.resource.status.as_ref().unwrap().conditions;
            let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
            assert_eq!(ready.message.contains("lifts the fence"), !is_cut_off, "{ready:?}");
            let closed = world.disks.values().filter(|disk| disk.gateway == Some(Hash::ZERO));
            assert_eq!(closed.count(), if is_cut_off { 2 } else { 4 });
        }

        let mut changed = world.clone();
        change_template(&mut changed, "1");
        changed.settle(20);
        assert_eq!(changed.plan().assessment.outdated.len(), 4);

        world.resource.metadata.annotations = None;
        world.settle(5);
        assert_eq!((gateway_keys(&world), specs(&world)), before);
    }
}

#[test]
fn verified_chain_is_not_repaired_and_gives_way_only_to_its_restore() {
    let mut world = World::alive(4);
    let chain = chain_id(&world);
    annotate(&mut world, format!("{chain}:90"));

    let mut deleting = world.clone();
    deleting.remember();
    let summary = deleting.resource.status.unwrap().summary.unwrap();
    assert_eq!((&*summary.nodes, &*summary.quorum), ("0/4", "no (needs 3)"));

    let removals: [fn(&mut World); 4] = [
        |world| world.live.retain(|key, _| key.kind != Kind::StatefulSet),
        |world| world.disks.clear(),
        |world| world.genesis = None,
        |world| world.pods.clear(),
    ];
    for kept in 0..3 {
        let mut world = world.clone();
        let others = removals.iter().enumerate().filter(|(index, _)| *index != kept);
        others.for_each(|(_, remove)| remove(&mut world));
        let plan = world.plan();
        assert!(plan.steps.is_empty() && !plan.assessment.is_discarded, "{kept}");
    }

    removals.iter().for_each(|remove| remove(&mut world));
    assert!(world.plan().assessment.is_discarded);

    world.resource.status = None;
    // Neither an empty chain starts, nor the restore from which the replaced one had come.
    for bootstrap in
        [json!(null), json!({ "recovery": { "id": "latest", "chainId": "0".repeat(64) } })]
    {
        world.resource.spec.bootstrap = serde_json::from_value(bootstrap).unwrap();
        assert_eq!(world.plan().steps, []);
    }
}
