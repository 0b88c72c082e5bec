//! Tests the plans of the owner `prod` in a chain that it shares with three others, from its offer
//! (its admin key and validators) through the signed genesis to later reconfigurations.
//!
//! The tests play the other owners by putting their files into `world.ceremony`. A reconfiguration
//! travels as an `.order` file, and needs the signatures of three of the four admin keys.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::{
    cluster::{
        plan::{Plan, Stage, Step},
        status::{derive, find},
        view::Ceremony,
    },
    resources::{Key, Kind},
    testing::{World, key, offer, resource},
};
use cretoai_control::keys::MlDsa87;
use cretoai_crds::{CretoClusterStatus, LostVolume};
use cretoai_types::{
    AdminPolicy, Change, Genesis, Hash, PublicKey, Reconfig, SignedGenesis, SignedReconfig,
    Verifier,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// The other owners, and the seeds of their admin keys. Their nodes have the next ones.
const OTHERS: [(&str, u8); 3] = [("bob", 200), ("carol", 210), ("dave", 220)];

fn spec() -> Value {
    let members = json!({
        "chain": "trade",
        "address": "203.0.113.7:9001",
        "peers": ["/dns/creto.bob.example/udp/9001/quic"],
    });
    json!({ "replicas": 1, "members": members })
}

fn wait_message(world: &World) -> String {
    match world.plan().assessment.stage {
        Stage::Bootstrapping(message) => message,
        other => panic!("{other:?}"),
    }
}

/// Approves, as a person would, the chain that the status names. Returns its genesis.
fn approve(world: &mut World) -> Genesis {
    let genesis = Genesis::of_owners(&world.ceremony.offers, &MlDsa87).unwrap();
    let id = genesis.chain_id().to_string();
    let message = wait_message(world);
    assert!(message.contains(&id) && message.contains("bob, carol, dave, prod"), "{message}");
    world.resource.spec.members.as_mut().unwrap().sign = Some(id);
    genesis
}

/// Adds another owner's signature of the genesis.
fn sign(world: &mut World, genesis: &Genesis, seed: u8) {
    let signatures = genesis.admins.sign(&genesis.signing_message(), &[&key(seed)]);
    world.ceremony.signatures.extend(signatures);
}

/// Returns a running chain of four owners with one validator each.
fn alive() -> World {
    alive_with(1)
}

/// Returns a running chain of four owners, each with this many validators.
fn alive_with(validators: u8) -> World {
    let mut world = World::new(spec());
    world.resource.spec.replicas = validators.into();
    world.settle(20);
    world.ceremony.offers.extend(OTHERS.map(|(owner, seed)| offer(owner, seed, validators)));
    let genesis = approve(&mut world);
    OTHERS.iter().take(2).for_each(|(_, seed)| sign(&mut world, &genesis, *seed));
    let names = genesis.members.iter().map(|member| member.name.clone());
    world.others = names.filter(|name| !name.starts_with("prod-")).collect();
    world.settle(40);
    world.remember();
    world
}

fn status(world: &World) -> CretoClusterStatus {
    let view = world.view();
    derive(&view.cluster, &world.plan().assessment, &Default::default(), world.now())
}

/// Returns the status, the reason and the message of a condition.
fn condition(world: &World, kind: &str) -> (String, String, String) {
    let status = status(world);
    let found = find(&status.conditions, kind).unwrap();
    (found.status.clone(), found.reason.clone(), found.message.clone())
}

fn reconfigurations(plan: &Plan) -> usize {
    plan.steps.iter().filter(|step| matches!(step, Step::Reconfigure(_))).count()
}

#[test]
fn the_admin_key_signs_only_the_chain_that_its_owner_approved() {
    let mut world = World::new(spec());
    world.settle(20);
    let message = wait_message(&world);
    assert!(message.contains("prod.offer of ConfigMap prod-ceremony"), "{message}");
    let ours = world.ceremony.offers.clone();
    assert_eq!(ours.len(), 1, "one offer, whatever the number of passes");

    world.ceremony.offers.extend(OTHERS.map(|(owner, seed)| offer(owner, seed, 1)));
    world.settle(5);
    assert!(world.ceremony.signatures.is_empty(), "nobody approved it");
    let genesis = approve(&mut world);

    // One owner makes another offer after that.
    let approved = world.ceremony.offers.clone();
    world.ceremony.offers.retain(|offer| offer.owner() != "dave");
    world.ceremony.offers.push(offer("dave", 230, 1));
    world.settle(5);
    assert!(world.ceremony.signatures.is_empty(), "it is another chain");
    assert!(wait_message(&world).contains("names another chain"), "{}", wait_message(&world));

    world.ceremony.offers = approved;
    world.settle(5);
    assert_eq!(world.ceremony.signatures.len(), 1);

    sign(&mut world, &genesis, 200);
    sign(&mut world, &genesis, 200);
    world.settle(5);
    assert_eq!(world.bootstraps, 0, "a key counts once");
    let message = wait_message(&world);
    assert!(message.contains("2 of 4 owners") && message.contains("carol.signature"), "{message}");
    assert!(!message.contains("bob.signature"), "{message}");

    sign(&mut world, &genesis, 210);
    world.settle(5);
    assert_eq!(world.bootstraps, 1, "three of four have signed");
    assert_eq!(world.genesis.as_ref().unwrap().0.genesis.chain_id(), genesis.chain_id());
}

#[test]
fn an_offer_follows_the_key_of_its_pod() {
    let mut world = World::new(spec());
    world.settle(20);
    let before = world.ceremony.offers.clone();

    world.disks.clear();
    world.pods.clear();
    world.settle(20);

    assert_eq!(world.ceremony.offers.len(), 1);
    assert_ne!(world.ceremony.offers, before);
}

#[test]
fn an_owner_who_could_stop_the_chain_is_told_before_anybody_signs() {
    let mut world = World::new(spec());
    world.settle(20);
    world.ceremony.offers.extend([offer("bob", 200, 2), offer("carol", 210, 1)]);

    let message = wait_message(&world);
    assert!(message.contains("WARNING") && message.contains("bob with 2"), "{message}");

    world.ceremony.unreadable.push("dave.offer".into());
    assert!(wait_message(&world).contains("dave.offer"));
}

#[test]
fn the_status_counts_our_pods_and_judges_the_others_by_what_these_hear() {
    let mut world = alive();
    let initial = status(&world);
    assert_eq!(initial.summary.as_ref().unwrap().nodes, "4/4");
    assert_eq!((initial.replicas, initial.members.len()), (Some(1), 4));
    assert!(initial.sequence.is_some() && initial.image.is_some(), "{initial:?}");
    assert_eq!(condition(&world, "Ready").0, "True");
    assert_eq!(condition(&world, "FailureDomains").0, "True");
    assert_eq!(condition(&world, "Progressing").1, "Settled");
    assert!(world.plan().steps.is_empty(), "{:?}", world.plan().steps);

    world.others.remove("dave-0");
    world.settle(1);
    assert_eq!(condition(&world, "Ready").0, "True", "three decide on");
    let (degraded, reason, message) = condition(&world, "Degraded");
    assert_eq!((degraded.as_str(), reason.as_str()), ("True", "MembersAbsent"));
    assert!(message.contains("dave-0 (Unreachable: it runs elsewhere"), "{message}");

    world.others.remove("carol-0");
    world.settle(10);
    let (ready, _, message) = condition(&world, "Ready");
    assert_eq!(ready, "Unknown", "carol and dave may decide without us, with bob");
    assert!(message.contains("2 of 4") && message.contains("carol-0"), "{message}");
}

#[test]
fn our_pod_may_go_while_the_others_are_a_quorum() {
    let mut world = alive();
    let min_available = |world: &World| {
        let key = Key { kind: Kind::PodDisruptionBudget, name: "prod".into() };
        world.live[&key]["spec"]["minAvailable"].clone()
    };
    assert_eq!(min_available(&world), 0, "a drain may take it");

    world.others.remove("dave-0");
    world.settle(2);
    assert_eq!(min_available(&world), 1);

    world.resource.spec.pod_template.labels.insert("change".into(), "1".into());
    let replaces = |world: &World| {
        world.plan().steps.iter().any(|step| matches!(step, Step::ReplacePod { .. }))
    };
    for _ in 0..10 {
        assert!(!replaces(&world));
        world.settle(1);
    }
    assert_eq!(condition(&world, "Progressing").1, "RolloutBlocked");

    world.others.insert("dave-0".into());
    assert!(replaces(&world));
}

/// Adds another owner's signature of the reconfiguration that `prod` has requested.
fn sign_request(world: &mut World, seed: u8) {
    let epoch = world.epoch().unwrap();
    let message = world.ceremony.orders["prod.order"].reconfig.signing_message(epoch.chain);
    let signatures = epoch.validators.admins.sign(&message, &[&key(seed)]);
    world.ceremony.signatures.extend(signatures);
}

/// Asserts that the request of `prod` waits for two more owners, and then takes effect.
fn signed_by_three(world: &mut World, effect: &str) {
    let epoch = |world: &World| world.epoch().unwrap().validators.epoch.0;
    let assert_waiting = |world: &World, count: usize| {
        assert_eq!((epoch(world), reconfigurations(&world.plan())), (0, 0));
        let (_, reason, message) = condition(world, "Progressing");
        assert_eq!(reason, "ValidatorsBlocked");
        let count = format!("signatures, {count} of 3");
        assert!(message.contains(effect) && message.contains(&count), "{message}");
    };

    assert_waiting(world, 1);
    let requested = world.ceremony.orders.clone();
    sign_request(world, 200);
    sign_request(world, 200);
    world.settle(3);
    assert_waiting(world, 2);
    assert_eq!(world.ceremony.orders, requested, "what others signed is not exchanged");

    sign_request(world, 210);
    world.settle(40);
    assert_eq!(epoch(world), 1);
    let (_, reason, message) = condition(world, "Progressing");
    assert_eq!(reason, "Settled", "{message}");
}

#[test]
fn an_owner_gets_another_validator_once_enough_owners_have_signed() {
    let mut world = alive();
    world.resource.spec.replicas = 2;
    world.settle(40);

    signed_by_three(&mut world, "prod-1 becomes a validator");
    assert_eq!(status(&world).summary.unwrap().nodes, "5/5");
}

#[test]
fn a_validator_gets_a_new_key_once_enough_owners_have_signed() {
    let mut world = alive();
    let before = status(&world).members;
    world.now_ms += 60_000;
    let rotation = json!({ "requestedAt": world.now().to_string() });
    let spec = json!({ "replicas": 1, "keys": { "rotation": rotation } });
    world.resource.spec.keys = resource(spec).spec.keys;
    world.settle(2);

    signed_by_three(&mut world, "prod-0 gets its next key");
    let after = status(&world);
    assert_eq!(after.summary.unwrap().nodes, "4/4");
    let keys = before.iter().zip(&after.members).map(|(old, new)| {
        assert_eq!(old.name, new.name);
        (old.key_fingerprint != new.key_fingerprint).then_some(new.name.as_str())
    });
    assert_eq!(keys.flatten().collect::<Vec<_>>(), ["prod-0"]);
}

#[test]
fn the_order_of_another_owner_is_signed_only_if_a_person_approved_it() {
    let mut world = alive();
    let (chain, validators) = {
        let epoch = world.epoch().unwrap();
        (epoch.chain, epoch.validators.clone())
    };
    let change = Change::Add { name: "bob-1".into(), key: key(99).public_key().clone() };
    let reconfig = Reconfig::new(validators.epoch, world.now_ms + 86_400_000, change);
    let id = Hash::of_bytes(&reconfig.signing_message(chain)).to_string();
    let mut signed = SignedReconfig::new(reconfig, chain, &validators.admins, &[]);
    world.ceremony.orders.insert("bob.order".into(), signed.clone());
    assert_eq!(condition(&world, "Progressing").1, "Settled", "nobody signed it");

    let signed_bytes = signed.reconfig.signing_message(chain);
    signed.admins = validators.admins.sign(&signed_bytes, &[&key(200)]);
    world.ceremony.orders.insert("bob.order".into(), signed);
    let count = world.ceremony.signatures.len();
    world.settle(3);
    assert_eq!(world.ceremony.signatures.len(), count, "nobody approved it");
    let (condition_status, reason, message) = condition(&world, "Progressing");
    assert_eq!((condition_status.as_str(), reason.as_str()), ("True", "SignatureAsked"));
    for words in ["bob-1 becomes a validator", "bob with 2", id.as_str()] {
        assert!(message.contains(words), "{words} is not in {message}");
    }

    world.resource.spec.members.as_mut().unwrap().sign = Some(id);
    world.settle(3);
    assert_eq!(world.ceremony.signatures.len(), count + 1, "once");
    assert_eq!(condition(&world, "Progressing").1, "Settled");
    world.ceremony.unreadable.push("carol.order".into());
    assert!(condition(&world, "Progressing").2.contains("carol.order"));
}

#[test]
fn an_owner_whose_only_validator_lost_its_volume_comes_back_once_enough_owners_have_signed() {
    let mut world = alive();
    world.disks.clear();
    world.pods.clear();
    world.settle(10);

    let requested = world.ceremony.orders["prod.order"].reconfig.change.clone();
    assert!(requested.joins(), "{requested:?}");
    let (ready, _, message) = condition(&world, "Ready");
    assert_eq!(ready, "Unknown", "the others may decide on");
    assert!(message.contains("prod-0 gets a new key") && message.contains("1 of 3"), "{message}");

    // The others sign before their validators let the new node in.
    let alone = world.clone();
    sign_request(&mut world, 200);
    sign_request(&mut world, 210);
    world.settle(3);
    assert_eq!(reconfigurations(&world.plan()), 0, "it does not know the chain yet");
    let message = condition(&world, "Progressing").2;
    assert!(message.contains("its node is syncing the chain"), "{message}");

    let mut world = alone;
    world.admitted.extend(requested.new_key().map(PublicKey::fingerprint));
    world.settle(60);
    signed_by_three(&mut world, "prod-0 gets a new key");
    assert_eq!(status(&world).summary.unwrap().nodes, "4/4");
}

#[test]
fn what_the_others_sign_for_an_owner_without_validators_stays_while_its_node_is_away() {
    let mut world = alive_with(2);
    world.disks.clear();
    world.pods.clear();
    world.settle(10);
    let requested = world.ceremony.orders["prod.order"].clone();
    sign_request(&mut world, 200);

    // The other pod is there, and needs a new key, too.
    world.pods.get_mut(&0).unwrap().up = false;
    world.settle(3);
    assert_eq!(world.ceremony.orders["prod.order"], requested);
    assert!(condition(&world, "Progressing").2.contains("before prod-0 gets a new key"));

    world.pods.get_mut(&0).unwrap().up = true;
    world.admitted.extend(world.disks.values().map(|disk| disk.key.public_key().fingerprint()));
    sign_request(&mut world, 210);
    world.settle(100);

    let by_key = |ordinal: usize| {
        let validators = &world.epoch().unwrap().validators;
        validators.by_key(world.disks[&ordinal].key.public_key()).is_some()
    };
    assert_eq!([by_key(0), by_key(1)], [true, false]);
    let Change::Replace { key, .. } = &world.ceremony.orders["prod.order"].reconfig.change else {
        panic!("the second one has its turn")
    };
    assert_eq!(key, world.disks[&1].key.public_key());
}

#[test]
fn an_owner_comes_back_with_nothing_but_its_admin_key_and_the_genesis() {
    let mut world = alive();
    world.recreate();
    world.disks.clear();
    world.settle(20);

    assert!(world.ceremony.orders["prod.order"].reconfig.change.joins());
    assert_eq!(world.bootstraps, 1);
}

#[test]
fn a_person_may_want_to_put_the_only_volume_back() {
    let mut world = alive();
    world.resource.spec.remediation.lost_volume = LostVolume::Alert;
    world.disks.clear();
    world.pods.clear();
    world.settle(10);

    let (_, reason, message) = condition(&world, "Progressing");
    assert_eq!(reason, "ValidatorsBlocked");
    assert!(message.contains("restore the original volume"), "{message}");
    assert!(world.ceremony.orders.is_empty());
}

#[test]
fn the_new_node_of_another_owner_copies_the_chain_once_that_owner_has_signed() {
    let mut world = alive();
    let epoch = world.epoch().unwrap().clone();
    let validators = &epoch.validators;
    let new = key(99).public_key().clone();
    let is_admitted = |world: &mut World, valid_ms: u64, signs: bool| {
        let change = Change::Replace { id: validators.members[0].id, key: new.clone() };
        let reconfig = Reconfig::new(validators.epoch, world.now_ms + valid_ms, change);
        let mut signed =
            SignedReconfig::new(reconfig, epoch.chain, &validators.admins, &[&key(200)]);
        signed.admins.retain(|_| signs);
        world.ceremony.orders.insert("bob.order".into(), signed);
        let plan = world.plan();
        plan.steps.iter().any(|step| {
            matches!(step, Step::AdmitLearners { learners, .. } if *learners == [new.clone()])
        })
    };

    const DAY: u64 = 86_400_000;
    assert!(is_admitted(&mut world, DAY, true));
    assert!(!is_admitted(&mut world, DAY, false), "anybody could have written the file");
    assert!(!is_admitted(&mut world, 30 * DAY, true), "no order is valid for so long");
    assert!(is_admitted(&mut world, DAY, true));
    world.now_ms += 2 * DAY;
    let late = world.plan().steps;
    assert!(!late.iter().any(|step| matches!(step, Step::AdmitLearners { .. })), "{late:?}");
}

/// Asserts that `prod` requests a change with this effect, and gets it once these owners sign.
fn signed_by(world: &mut World, seeds: &[u8], effect: &str) {
    world.settle(3);
    let before = world.epoch().unwrap().validators.epoch;
    let (_, reason, message) = condition(world, "Progressing");
    assert_eq!(reason, "ValidatorsBlocked");
    assert!(message.contains(effect) && message.contains("signatures, 1 of"), "{message}");

    seeds.iter().for_each(|seed| sign_request(world, *seed));
    world.settle(10);
    assert_eq!(world.epoch().unwrap().validators.epoch, before.next(), "{effect}");
}

#[test]
fn the_owners_admit_one_that_agrees_and_expel_one_that_is_gone() {
    let mut world = alive();
    let admins = |world: &World| {
        let admins = &world.epoch().unwrap().validators.admins;
        (admins.required, admins.keys.len())
    };
    let erin = offer("erin", 230, 1);
    let id = erin.admin.fingerprint().to_string();
    world.ceremony.offers.push(erin);
    let (_, reason, message) = condition(&world, "Progressing");
    assert_eq!(reason, "SignatureAsked");
    assert!(message.contains("erin wants to join") && message.contains(&id), "{message}");

    world.resource.spec.members.as_mut().unwrap().admits = Some(id);
    world.settle(3);
    [200, 210].into_iter().for_each(|seed| sign_request(&mut world, seed));
    world.settle(3);
    let message = condition(&world, "Progressing").2;
    assert!(message.contains("erin becomes an owner"), "{message}");
    assert!(message.contains("signatures, 3 of 3 and that of the new owner"), "{message}");
    assert_eq!(admins(&world), (3, 4));

    let reconfig = world.ceremony.orders["prod.order"].reconfig.clone();
    let Change::RotateAdmins(next) = &reconfig.change else { panic!("{reconfig:?}") };
    let signed_bytes = reconfig.consent_message(world.epoch().unwrap().chain, None);
    assert!(next.holds(key(230).public_key()));
    world.ceremony.consents.push(key(230).sign(&signed_bytes));
    world.settle(5);
    assert_eq!(admins(&world), (4, 5));
    assert_eq!(condition(&world, "Progressing").1, "Settled");

    world.others.remove("dave-0");
    // The genesis tells which key is dave's, whatever dave says now.
    let mut offers = world.ceremony.offers.iter_mut();
    offers.find(|offer| offer.owner() == "dave").unwrap().admin = key(99).public_key().clone();
    world.resource.spec.members.as_mut().unwrap().expels = Some("dave".into());
    signed_by(&mut world, &[200, 210, 230], "dave-0 leaves the validators");
    signed_by(&mut world, &[200, 210, 230], "dave is no longer an owner");
    assert_eq!(admins(&world), (3, 4));
    assert!(!world.epoch().unwrap().validators.admins.holds(key(220).public_key()));
    assert_eq!(status(&world).summary.unwrap().nodes, "3/3");
    world.ceremony.offers.retain(|offer| offer.owner() != "dave");
    assert_eq!(condition(&world, "Progressing").1, "Settled");

    // The others expel erin, whom this owner's spec still admits.
    let mut keys = world.epoch().unwrap().validators.admins.keys.clone();
    keys.retain(|admin_key| admin_key != key(230).public_key());
    world.execute(&Change::RotateAdmins(AdminPolicy::of_owners(keys)));
    world.settle(3);
    let (_, reason, message) = condition(&world, "Progressing");
    assert_eq!(reason, "Settled", "her key never comes back: {message}");
}

#[test]
fn nobody_is_expelled_while_an_admin_key_has_no_owner() {
    let mut world = alive();
    let mut admins = world.epoch().unwrap().validators.admins.clone();
    admins.keys.push(key(230).public_key().clone());
    world.execute(&Change::RotateAdmins(admins));
    // Erin has put another key into her offer.
    world.ceremony.offers.push(offer("erin", 240, 1));

    world.resource.spec.members.as_mut().unwrap().expels = Some("erin".into());
    world.settle(3);
    let (_, reason, message) = condition(&world, "Progressing");
    assert_eq!(reason, "ValidatorsBlocked");
    let key = key(230).public_key().fingerprint().to_string();
    assert!(message.contains("is unknown") && message.contains(&key), "{message}");
    assert!(world.ceremony.orders.is_empty());
}

/// Returns a chain with a fifth owner, erin, who was admitted after the genesis, and her
/// fingerprint.
fn with_erin() -> (World, String) {
    let mut world = alive();
    let mut keys = world.epoch().unwrap().validators.admins.keys.clone();
    keys.push(key(230).public_key().clone());
    world.execute(&Change::RotateAdmins(AdminPolicy::of_owners(keys)));
    world.ceremony.offers.push(offer("erin", 230, 1));
    world.settle(3);
    (world, key(230).public_key().fingerprint().to_string())
}

fn expel(world: &mut World, owner: &str) {
    world.resource.spec.members.as_mut().unwrap().expels = Some(owner.into());
}

fn rename_erin(world: &mut World, name: &str) {
    *world.ceremony.offers.last_mut().unwrap() = offer(name, 230, 1);
}

#[test]
fn renamed_offer_does_not_save_a_listed_owner_from_expulsion() {
    let (mut world, fingerprint) = with_erin();
    world.remember();

    rename_erin(&mut world, "zed");
    expel(&mut world, "erin");
    signed_by(&mut world, &[200, 210, 220], "erin is no longer an owner");
    world.remember();

    world.ceremony.offers.pop();
    assert_eq!(condition(&world, "Progressing").1, "Settled");
    let erin = status(&world).owners.pop().unwrap();
    assert_eq!(
        (erin.name.unwrap(), erin.admin_key, erin.expelled),
        ("erin".into(), fingerprint, true)
    );
}

#[test]
fn expelling_an_unknown_name_is_an_error_and_a_fingerprint_works() {
    let (mut world, fingerprint) = with_erin();
    rename_erin(&mut world, "zed");
    // A key that the chain knows, but that never was an admin's.
    world.ceremony.offers.push(offer("erin", 201, 1));
    expel(&mut world, "erin");
    let (_, reason, message) = condition(&world, "Progressing");
    assert_eq!(reason, "ValidatorsBlocked");
    assert!(message.contains("matches no present or former admin key"), "{message}");

    expel(&mut world, &fingerprint);
    signed_by(&mut world, &[200, 210, 220], &fingerprint);
    assert!(!world.epoch().unwrap().validators.admins.holds(key(230).public_key()));
    assert_eq!(condition(&world, "Progressing").1, "Settled");
}

#[test]
fn expelling_by_fingerprint_removes_only_that_owners_validators() {
    let (mut world, fingerprint) = with_erin();
    rename_erin(&mut world, "bob");
    expel(&mut world, &fingerprint);
    signed_by(&mut world, &[200, 210, 220], "is no longer an owner");
    assert_eq!(world.epoch().unwrap().validators.members.len(), 4, "bob-0 stays");

    expel(&mut world, &key(220).public_key().fingerprint().to_string());
    signed_by(&mut world, &[200, 210], "dave-0 leaves the validators");

    let own = world.admin.as_ref().unwrap().0.public_key().fingerprint().to_string();
    expel(&mut world, &own);
    assert!(condition(&world, "Progressing").2.contains("own admin key"));
}

#[test]
fn mistyped_expulsion_blocks_no_key_rotation() {
    let mut world = alive();
    world.remember();
    expel(&mut world, "davy");
    world.settle(2);
    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
    world.resource.spec.keys.rotation.requested_at = Some(now);
    world.settle(10);

    assert!(matches!(world.ceremony.orders["prod.order"].reconfig.change, Change::Rotate { .. }));
}

#[test]
fn request_names_its_signers_and_warns_of_a_key_for_another_owner() {
    let mut world = alive();
    let epoch = world.epoch().unwrap().clone();
    let validators = &epoch.validators;
    let id = validators.members.iter().find(|member| member.name == "bob-0").unwrap().id;

    for (seed, signer, warns) in [(200, "bob", false), (210, "carol", true)] {
        let change = Change::Replace { id, key: key(99).public_key().clone() };
        let reconfig = Reconfig::new(validators.epoch, world.now_ms + 86_400_000, change);
        let signed = SignedReconfig::new(reconfig, epoch.chain, &validators.admins, &[&key(seed)]);
        world.ceremony.orders.insert("bob.order".into(), signed);
        let message = condition(&world, "Progressing").2;
        assert!(message.contains(&format!("signed by {signer};")), "{message}");
        assert_eq!(
            message.contains("bob-0 belongs to bob, who has not signed"),
            warns,
            "{message}"
        );
    }
}

#[test]
fn an_owner_joins_a_living_chain_and_gets_a_validator_there() {
    let mut world = World::new(spec());
    world.settle(20);
    let founders = [("alice", 190), ("bob", 200), ("carol", 210), ("dave", 220)];
    let offers = founders.map(|(owner, seed)| offer(owner, seed, 1));
    let genesis = Genesis::of_owners(&offers, &MlDsa87).unwrap();
    let chain = genesis.chain_id();
    let signed = SignedGenesis::sign(genesis, &[&key(190), &key(200), &key(210)]);
    world.ceremony.offers.extend(offers);
    world.ceremony.geneses.push(Arc::new(signed));
    world.others = founders.map(|(owner, _)| format!("{owner}-0")).into();
    world.settle(3);

    let message = wait_message(&world);
    // Anybody may have made up a chain, and founders then wait in vain.
    for words in
        [chain.to_string().as_str(), "already exists", "remove the file ending with .genesis"]
    {
        assert!(message.contains(words), "{words} is not in {message}");
    }
    assert!(world.genesis.is_none(), "nobody approved it");

    world.resource.spec.members.as_mut().unwrap().sign = Some(chain.to_string());
    world.settle(10);
    // Its node gets the newest template, although nobody tells this owner who the validators are.
    world.resource.spec.pod_template.labels.insert("change".into(), "1".into());
    world.settle(20);
    assert!(world.plan().assessment.outdated.is_empty());
    let admin = world.admin.as_ref().unwrap().0.public_key().clone();
    let message = condition(&world, "Ready").2;
    let fingerprint = admin.fingerprint().to_string();
    for words in ["prod-0 becomes a validator", fingerprint.as_str()] {
        assert!(message.contains(words), "{words} is not in {message}");
    }
    assert_eq!(condition(&world, "KeysValid").0, "Unknown", "others may have admitted it");
    // Its own signature lets its node copy the chain, once it is an admin's.
    let requested = world.ceremony.orders["prod.order"].clone();
    let signed_bytes = requested.reconfig.signing_message(chain);
    assert!(MlDsa87.verify(&admin, &signed_bytes, &requested.admins[0].1));

    let epoch = world.epoch().unwrap().validators.clone();
    let next = AdminPolicy::of_owners([epoch.admins.keys.clone(), vec![admin.clone()]].concat());
    let change = Change::RotateAdmins(next);
    let reconfig = Reconfig::new(epoch.epoch, world.now_ms + 86_400_000, change.clone());
    let signed_bytes = reconfig.consent_message(chain, None);
    let reconfig = SignedReconfig::new(reconfig, chain, &epoch.admins, &[&key(200)]);
    world.ceremony.orders.insert("bob.order".into(), reconfig);
    world.settle(3);
    let [agreed] = &world.ceremony.consents[..] else { panic!("it agrees once") };
    assert!(MlDsa87.verify(&admin, &signed_bytes, agreed));

    world.execute(&change);
    world.admitted.extend(requested.reconfig.change.new_key().map(PublicKey::fingerprint));
    signed_by(&mut world, &[190, 200, 210], "prod-0 becomes a validator");
    assert_eq!(status(&world).summary.unwrap().nodes, "5/5");

    // A restarted operator that cannot reach the node knows only the first epoch.
    let mut unreachable = world.clone();
    unreachable.pods.get_mut(&0).unwrap().reachable = false;
    unreachable.resource.spec.pod_template.labels.insert("change".into(), "2".into());
    unreachable.settle(10);
    assert_eq!(unreachable.plan().assessment.outdated, ["prod-0"], "it is ready, and so it votes");

    // The next CretoCluster of the name exchanges files, too.
    world.recreate();
    world.ceremony = Ceremony::default();
    world.settle(40);
    let [ours] = &world.ceremony.offers[..] else { panic!("one offer") };
    assert_eq!((ours.owner(), &ours.admin), ("prod", &admin));
    assert_eq!(condition(&world, "Ready").0, "True");
}

#[test]
fn the_next_cluster_of_the_name_exchanges_files_too() {
    let mut world = alive();
    let keys = |world: &World| {
        let ours = world.ceremony.offers.iter().find(|offer| offer.owner() == "prod").unwrap();
        (ours.admin.clone(), ours.members.clone())
    };
    let before = keys(&world);

    world.recreate();
    world.ceremony = Ceremony::default();
    world.settle(40);

    assert_eq!(keys(&world), before);
    assert_eq!(condition(&world, "Ready").0, "True");
}

#[test]
fn a_retained_chain_of_several_owners_is_not_taken_for_one_of_this_owner_alone() {
    let mut world = alive();
    world.recreate();
    let members = world.resource.spec.members.take();

    let Stage::Refused(error) = world.plan().assessment.stage else { panic!("{:?}", world.plan()) };
    assert!(error.message.contains("chain: trade"), "{}", error.message);
    assert_eq!(world.plan().steps, []);

    world.resource.spec.members = members;
    world.settle(40);
    assert_eq!(condition(&world, "Ready").0, "True");
}

#[test]
fn the_nodes_of_others_are_dialled_and_let_in() {
    let world = alive();
    let object = |kind, name: &str| &world.live[&Key { kind, name: name.into() }];
    let file = object(Kind::ConfigMap, "prod-config")["data"]["node.toml"].as_str().unwrap();
    let network = "    \"/dns/creto.bob.example/udp/9001/quic\",\n]\ndiscovery = \"members\"\n\n\
        [network.nat]\nexternal_address = \"203.0.113.7:9001\"\n\n[storage]\n";
    assert!(file.contains(network), "{file}");

    let policy = object(Kind::NetworkPolicy, "prod-peers");
    assert!(policy["spec"]["ingress"][0].get("from").is_none(), "{policy}");
}
