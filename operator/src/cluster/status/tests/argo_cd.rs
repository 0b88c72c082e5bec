//! Tests the Lua scripts in `config/argocd`: the health that Argo CD derives from a cluster's
//! status, and the actions that it offers.

use super::*;
use cretoai_crds::{CretoBackup, CretoCluster};
use mlua::{Lua, LuaSerdeExt, Table, serde::SerializeOptions};
use serde_json::Value;

/// Argo CD opens the libraries base, package and table. `require("os")` returns a module with only
/// `time` and `date`.
const SANDBOX: &str = "
    local safe = { time = os.time, date = os.date }
    for _, name in ipairs({ 'os', 'io', 'string', 'math', 'coroutine', 'utf8', 'debug' }) do
        _G[name], package.loaded[name] = nil, nil
    end
    getmetatable('').__index = nil
    package.preload.os = function() return safe end";

/// Returns a Lua interpreter that is set up like that of Argo CD, with a cluster of this status in
/// `obj`.
fn argo_cd(world: &World, status: CretoClusterStatus) -> Lua {
    let resource = CretoCluster { status: Some(status), ..world.resource.clone() };
    let lua = Lua::new();
    lua.load(SANDBOX).exec().unwrap();
    let options =
        SerializeOptions::new().serialize_none_to_null(false).serialize_unit_to_null(false);
    lua.globals().set("obj", lua.to_value_with(&json!(resource), options).unwrap()).unwrap();
    lua
}

/// Returns the health and the message that Argo CD shows for a cluster with this status.
pub(super) fn in_argo_cd(world: &World, status: CretoClusterStatus) -> (String, String) {
    let lua = argo_cd(world, status);
    let script = include_str!("../../../../../config/argocd/health.lua");
    let health: Table = lua.load(script).eval().unwrap();
    (health.get("status").unwrap(), health.get("message").unwrap())
}

#[test]
fn argo_cd_waits_for_what_goes_on_and_tells_what_does_not() {
    let mut world = World::new(json!({"replicas": 4}));
    let health = |world: &World| in_argo_cd(world, status_now(world)).0;
    assert_eq!(health(&world), "Progressing", "before birth");

    world = World::alive(4);
    let before = status_now(&world);
    let (health_status, message) = in_argo_cd(&world, before.clone());
    assert_eq!(
        (health_status.as_str(), message.as_str()),
        ("Healthy", is(&before, condition::READY).2)
    );

    *world.resource.metadata.generation.as_mut().unwrap() += 1;
    assert_eq!(in_argo_cd(&world, before).0, "Progressing", "the operator has not seen the spec");
    world.resource.spec.paused = true;
    assert_eq!(health(&world), "Suspended");

    world.resource.spec.paused = false;
    world.pods.get_mut(&3).unwrap().up = false;
    assert_eq!(health(&world), "Progressing", "one is missing, and may come back");
    (0..130).for_each(|_| world.tick());
    assert_eq!(health(&world), "Degraded", "it does not come back");

    world.pods.get_mut(&2).unwrap().up = false;
    let (health_status, message) = in_argo_cd(&world, status_now(&world));
    assert_eq!(health_status, "Degraded");
    assert!(message.contains("2 of 4") && message.contains("prod-2"), "{message}");
}

#[test]
fn argo_cd_calls_a_standby_healthy_once_its_nodes_run() {
    let backup = json!({ "destination": { "s3": { "bucket": "replica" } }, "standby": {} });
    let mut world = World::new(json!({ "replicas": 4, "backup": backup }));
    assert_eq!(in_argo_cd(&world, status_now(&world)).0, "Progressing");

    world.settle(20);
    assert_eq!(in_argo_cd(&world, status_now(&world)).0, "Healthy");
    assert!(world.genesis.is_none());
}

#[test]
fn a_sync_ends_if_a_person_has_to_decide() {
    let mut world = World::alive(4);
    world.recreate();
    world.disks.remove(&0);

    let status = status_now(&world);
    assert_eq!(is(&status, condition::READY).0, "Unknown");
    let (health_status, message) = in_argo_cd(&world, status);
    assert_eq!(health_status, "Degraded", "Argo CD waiting for ever while it is Unknown");
    assert!(message.contains("data-prod-0"), "{message}");
}

#[test]
fn argo_cd_offers_what_can_be_done_and_does_it() {
    let mut world = World::alive(4);
    let actions = include_str!("../../../../../config/argocd/actions.yaml");
    let actions: Value = serde_saphyr::from_str(actions).unwrap();
    let definitions = actions["definitions"].as_array().unwrap();
    let offered = |world: &World| -> Vec<String> {
        let lua = argo_cd(world, status_now(world));
        let offers: Table = lua.load(actions["discovery.lua"].as_str().unwrap()).eval().unwrap();
        let names = definitions.iter().map(|definition| definition["name"].as_str().unwrap());
        let is_offered = |name: &&str| {
            let offer: Table = offers.get(*name).unwrap();
            let disabled: bool = offer.get("disabled").unwrap();
            !disabled
        };
        names.filter(is_offered).map(str::to_owned).collect()
    };
    let run = |name: &str| -> Value {
        let lua = argo_cd(&world, status_now(&world));
        let definition = definitions.iter().find(|definition| definition["name"] == name).unwrap();
        let script = definition["action.lua"].as_str().unwrap();
        lua.from_value(lua.load(script).eval().unwrap()).unwrap()
    };

    assert_eq!(run("pause")["spec"]["paused"], true);
    assert_eq!(run("resume")["spec"]["paused"], false);

    let rotated = run("rotate-keys");
    let requested_at = rotated["spec"]["keys"]["rotation"]["requestedAt"].as_str().unwrap();
    assert!(requested_at.parse::<Timestamp>().is_ok(), "{requested_at}");

    let created = run("back-up");
    assert_eq!(created[0]["operation"], "create");
    let backup: CretoBackup = serde_json::from_value(created[0]["resource"].clone()).unwrap();
    assert_eq!(backup.spec.cluster, "prod");

    assert_eq!(offered(&world), ["pause", "rotate-keys"], "there is no bucket for a backup");
    world.resource.spec.paused = true;
    assert_eq!(offered(&world), ["resume"]);
}
