//! RECONFIG: each valid change has exactly its stated effect, and each reason to be void voids an
//! order.

use cretoai_test_support::objects::{Check, Key, forged, genesis_of, hash, ordered};
use cretoai_types::{
    AdminPolicy, ChainState, Change, Epoch, FaultModel, Hash, MAX_ADMINS, MAX_BODY, MAX_MEMBERS,
    NodeId, ORDER_VALID_MS, Parameters, PublicKey, Ready, Reconfig, Sequence, SignedReconfig,
    Signer, TooFewAdmins, VALIDITY_WINDOW_MS, Validators, View, Void, decode, encode,
};

const TIME: u64 = 1_000;

/// A chain at sequence 64.
struct Chain {
    id: Hash,
    validators: Validators,
    state: ChainState,
}

impl Chain {
    fn with(n: u32, fault_model: FaultModel) -> Self {
        let genesis = genesis_of(n, fault_model);
        let (validators, mut state) = (genesis.validators(), ChainState::at_genesis(&genesis));
        let tips = state.tips.clone();
        state.executed(&validators, Sequence(64), View(0), hash("64"), TIME, tips);
        Self { id: genesis.chain_id(), validators, state }
    }

    fn of(n: u32) -> Self {
        Self::with(n, FaultModel::Byzantine)
    }

    /// An order with all signatures that it needs: `new` holds the new key, `old` the old one.
    fn order(&self, change: Change, new: Option<&Key>, old: Option<&Key>) -> SignedReconfig {
        let ready = change.joins().then(|| ready(64, hash("64")));
        self.sign(Reconfig::new(self.validators.epoch, TIME + 60_000, change), ready, new, old)
    }

    fn sign(
        &self,
        reconfig: Reconfig,
        ready: Option<Ready>,
        new: Option<&Key>,
        old: Option<&Key>,
    ) -> SignedReconfig {
        let message = reconfig.consent_message(self.id, ready);
        let consents = new.into_iter().chain(old).map(|key| key.sign(&message)).collect();
        SignedReconfig { ready, consents, ..ordered(self.id, reconfig) }
    }

    fn apply(&self, order: &SignedReconfig) -> Result<Validators, Void> {
        self.state.judge_reconfig(order, self.id, &self.validators, TIME, &Check)
    }

    fn void(&self, order: &SignedReconfig) -> Void {
        self.apply(order).expect_err("the order is void")
    }

    /// Ends the epoch.
    fn end(&mut self, order: &SignedReconfig) {
        let next = self.apply(order).unwrap();
        self.state = self.state.opened(&self.validators, &next);
        self.validators = next;
    }

    fn ids(&self) -> Vec<u32> {
        self.validators.ids().map(|id| id.0).collect()
    }
}

const fn ready(sequence: u64, chain_hash: Hash) -> Ready {
    let valid_until_ms = TIME + VALIDITY_WINDOW_MS;
    Ready { sequence: Sequence(sequence), chain_hash, valid_until_ms }
}

fn joins(number: u32) -> (Change, Key) {
    let key = Key::member(number);
    (Change::Add { name: format!("m-{number}"), key: key.0.clone() }, key)
}

fn new_key() -> Key {
    Key::new("new")
}

fn rotate(id: u32) -> Change {
    Change::Rotate { id: NodeId(id), key: new_key().0 }
}

fn replace(id: u32) -> Change {
    Change::Replace { id: NodeId(id), key: new_key().0 }
}

/// One valid order of each kind.
fn orders(chain: &Chain) -> Vec<SignedReconfig> {
    let (add, joining) = joins(4);
    let parameters = Parameters { term_ms: 5_000, ..Parameters::default() };
    vec![
        chain.order(add, Some(&joining), None),
        chain.order(Change::Remove { id: NodeId(2) }, None, None),
        chain.order(rotate(2), Some(&new_key()), Some(&Key::member(2))),
        chain.order(replace(2), Some(&new_key()), None),
        chain.order(Change::RotateAdmins(AdminPolicy::one(new_key().0)), Some(&new_key()), None),
        chain.order(Change::SetParameters(parameters), None, None),
    ]
}

#[test]
fn each_change_does_what_it_says_and_nothing_else() {
    let chain = Chain::of(4);
    let old = &chain.validators;
    let mut expected = Vec::new();
    for _ in 0..6 {
        expected.push(Validators { epoch: Epoch(1), ..old.clone() });
    }
    let joined = cretoai_types::Member {
        id: NodeId(4),
        name: "m-4".into(),
        key: Key::member(4).0,
        since: Epoch(1),
    };
    expected[0].members.push(joined);
    expected[0].next_id = NodeId(5);
    expected[1].members.remove(2);
    expected[2].members[2].key = new_key().0;
    expected[3].members[2].key = new_key().0;
    expected[3].members[2].since = Epoch(1);
    expected[4].admins = AdminPolicy::one(new_key().0);
    expected[5].parameters.term_ms = 5_000;
    for (order, expected) in orders(&chain).iter().zip(expected) {
        assert_eq!(chain.apply(order), Ok(expected), "{:?}", order.reconfig.change);
    }
}

#[test]
fn an_order_is_for_one_epoch_and_ends_with_its_time() {
    let chain = Chain::of(4);
    let order = &orders(&chain)[1];
    let until = |valid_until_ms, time_ms| {
        let reconfig = Reconfig { valid_until_ms, ..order.reconfig.clone() };
        let order = chain.sign(reconfig, None, None, None);
        chain.state.judge_reconfig(&order, chain.id, &chain.validators, time_ms, &Check).map(|_| ())
    };
    assert_eq!((until(TIME, TIME), until(TIME, TIME + 1)), (Ok(()), Err(Void::Late)));
    let week = TIME + ORDER_VALID_MS;
    assert_eq!((until(week, TIME), until(week, TIME - 1)), (Ok(()), Err(Void::Late)), "a week");
    assert_eq!(until(u64::MAX, TIME), Err(Void::Late));
    for epoch in [1, u64::MAX] {
        let reconfig = Reconfig { epoch: Epoch(epoch), ..order.reconfig.clone() };
        let other = chain.sign(reconfig, None, None, None);
        assert_eq!(chain.void(&other), Void::Late, "epoch {epoch}");
    }
    let mut later = Chain::of(4);
    later.end(&later.order(Change::Remove { id: NodeId(3) }, None, None));
    assert_eq!(later.void(order), Void::Late, "the epoch that it ends is over");
    // An operator whose clock is behind makes none that is valid.
    assert!(Void::Late.to_string().contains("clock"));
}

#[test]
fn every_signature_is_needed() {
    let chain = Chain::of(4);
    let unsigned = Void::Admins(TooFewAdmins { valid: 0, required: 1 });
    for order in orders(&chain) {
        let change = &order.reconfig.change;
        let without = |spoil: &dyn Fn(&mut SignedReconfig)| {
            let mut spoiled = order.clone();
            spoil(&mut spoiled);
            chain.apply(&spoiled).err()
        };
        assert_eq!(without(&|o| o.admins.clear()), Some(unsigned), "{change:?}");
        assert_eq!(without(&|o| o.admins[0].1 = forged()), Some(unsigned), "{change:?}");
        let message = order.reconfig.signing_message(chain.id);
        assert_eq!(
            without(&|o| o.admins[0].1 = Key::member(0).sign(&message)),
            Some(unsigned),
            "not the admin: {change:?}"
        );
        assert_eq!(
            without(&|o| o.admins = ordered(hash("another chain"), o.reconfig.clone()).admins),
            Some(unsigned),
            "another chain's: {change:?}"
        );
        for at in 0..order.consents.len() {
            let missing = without(&|o| drop(o.consents.remove(at)));
            assert_eq!(missing, Some(Void::Consent), "{at} of {change:?}");
            let wrong = without(&|o| o.consents[at] = forged());
            assert_eq!(wrong, Some(Void::Consent), "{at} of {change:?}");
        }
        let more = without(&|o| o.consents.push(forged()));
        assert_eq!(more, Some(Void::Consent), "{change:?}");
    }
    let agreed: Vec<usize> = orders(&chain).iter().map(|order| order.consents.len()).collect();
    assert_eq!(agreed, [1, 0, 2, 1, 1, 0]);
}

/// A chain of four whose admins are `keys`. `required` of them have to sign.
fn owned_by(required: u8, keys: &[Key]) -> Chain {
    let policy = AdminPolicy { required, keys: keys.iter().map(|key| key.0.clone()).collect() };
    let mut chain = Chain::of(4);
    chain.validators.admins = policy;
    chain
}

#[test]
fn as_many_admins_sign_as_the_policy_asks_for() {
    let keys = ["a", "b", "c"].map(Key::new);
    let chain = owned_by(2, &keys);
    let reconfig = Reconfig::new(Epoch(0), TIME, Change::Remove { id: NodeId(1) });
    let signed_by = |signers: &[&dyn Signer]| {
        let policy = &chain.validators.admins;
        chain.apply(&SignedReconfig::new(reconfig.clone(), chain.id, policy, signers)).map(|_| ())
    };
    let waits = |valid| Err(Void::Admins(TooFewAdmins { valid, required: 2 }));
    let [a, b, c] = &keys;
    assert_eq!(signed_by(&[]), waits(0));
    assert_eq!(signed_by(&[b]), waits(1));
    assert_eq!(signed_by(&[b, &Key::member(0)]), waits(1));
    for two in [[a, b], [c, a], [b, c]] {
        assert_eq!(signed_by(&[two[0], two[1]]), Ok(()));
    }
    assert_eq!(signed_by(&[a, b, c]), Ok(()));
    let mut twice = SignedReconfig::new(reconfig.clone(), chain.id, &chain.validators.admins, &[b]);
    let own = twice.admins[0].clone();
    twice.admins.extend([own.clone(), (2, own.1)]);
    assert_eq!(chain.apply(&twice).map(|_| ()), waits(1), "one key counts once");
    let told = chain.void(&twice).to_string();
    assert!(told.contains("1 of 2"), "{told}");
}

#[test]
fn a_policy_is_changed_by_the_old_one_and_every_new_key_agrees() {
    let keys = ["a", "b", "c"].map(Key::new);
    let [a, b, c] = &keys;
    let chain = owned_by(2, &keys);
    let to = |policy: AdminPolicy, agreeing: &[&Key]| {
        let reconfig = Reconfig::new(Epoch(0), TIME, Change::RotateAdmins(policy));
        let message = reconfig.consent_message(chain.id, None);
        let consents = agreeing.iter().map(|key| key.sign(&message)).collect();
        let by = SignedReconfig::new(reconfig, chain.id, &chain.validators.admins, &[a, b]);
        chain.apply(&SignedReconfig { consents, ..by }).map(|next| next.admins)
    };
    let policy = |required, keys: &[&Key]| AdminPolicy {
        required,
        keys: keys.iter().map(|key| key.0.clone()).collect(),
    };
    let (d, e) = (&Key::new("d"), &Key::new("e"));
    let next = policy(3, &[c, d, b, e]);
    assert_eq!(to(next.clone(), &[d, e]), Ok(next.clone()), "those who stay need not agree");
    assert_eq!(to(next.clone(), &[d]), Err(Void::Consent));
    assert_eq!(to(next, &[e, d]), Err(Void::Consent), "each for itself");
    assert!(to(policy(1, &[c]), &[]).is_ok(), "fewer");
    assert_eq!(to(policy(1, &[&Key::member(0)]), &[&Key::member(0)]), Err(Void::KeyUsed));
    let many: Vec<Key> = (0..=MAX_ADMINS).map(|at| Key::new(&format!("admin {at}"))).collect();
    let many: Vec<&Key> = many.iter().collect();
    for unsound in
        [policy(0, &[c]), policy(2, &[c]), policy(1, &[]), policy(1, &[c, c]), policy(1, &many)]
    {
        assert_eq!(to(unsound, &[]), Err(Void::Policy));
    }
    assert!(to(policy(10, &many[1..]), &many[1..]).is_ok());
}

#[test]
fn a_higher_protocol_version_needs_every_validator() {
    let chain = Chain::of(4);
    let to = |protocol, agreeing: &[u32]| {
        let reconfig = Reconfig::new(Epoch(0), TIME, Change::Upgrade { protocol });
        let message = reconfig.consent_message(chain.id, None);
        let consents = agreeing.iter().map(|id| Key::member(*id).sign(&message)).collect();
        let order = SignedReconfig { consents, ..ordered(chain.id, reconfig) };
        chain.apply(&order).map(|next| next.protocol)
    };
    let now = chain.validators.protocol;
    assert_eq!(to(now + 1, &[0, 1, 2, 3]), Ok(now + 1));
    assert_eq!(to(now + 1, &[0, 1, 2]), Err(Void::Consent), "a quorum is not enough");
    assert_eq!(to(now + 1, &[0, 1, 2, 2]), Err(Void::Consent));
    assert_eq!(to(now, &[0, 1, 2, 3]), Err(Void::Protocol(now)));
    assert_eq!(to(now - 1, &[0, 1, 2, 3]), Err(Void::Protocol(now)), "never back");
}

#[test]
fn a_new_key_agrees_to_one_change_of_one_epoch_only() {
    let chain = Chain::of(4);
    let (change, key) = joins(4);
    let good = chain.order(change, Some(&key), None);
    assert!(chain.apply(&good).is_ok());
    let stolen = |reconfig: Reconfig, ready: Option<Ready>| {
        let consents = good.consents.clone();
        chain.apply(&SignedReconfig { ready, consents, ..ordered(chain.id, reconfig) }).map(|_| ())
    };
    let with = |change: Change| Reconfig { change, ..good.reconfig.clone() };
    let as_another = Change::Add { name: "m-5".into(), key: key.0.clone() };
    assert_eq!(stolen(with(as_another), good.ready), Err(Void::Consent));
    let in_place_of_another = Change::Replace { id: NodeId(0), key: key.0.clone() };
    assert_eq!(stolen(with(in_place_of_another), good.ready), Err(Void::Consent));
    assert_eq!(stolen(good.reconfig.clone(), Some(ready(0, chain.id))), Err(Void::Consent));
    // The admins alone set the end of the order's validity, and sign before the new node is ready.
    assert_eq!(
        stolen(Reconfig { valid_until_ms: TIME, ..good.reconfig.clone() }, good.ready),
        Ok(())
    );
}

#[test]
fn a_new_key_must_know_the_chain_and_have_said_so_lately() {
    let mut chain = Chain::of(4);
    let (add, joining) = joins(4);
    for (change, key) in [(add, joining), (replace(2), new_key())] {
        let with = |ready| {
            let reconfig = Reconfig::new(Epoch(0), TIME + ORDER_VALID_MS, change.clone());
            chain.apply(&chain.sign(reconfig, ready, Some(&key), None)).map(|_| ())
        };
        assert_eq!(with(Some(ready(0, chain.id))), Ok(()), "the genesis");
        assert_eq!(with(Some(ready(64, hash("64")))), Ok(()));
        assert_eq!(with(None), Err(Void::Ready));
        assert_eq!(with(Some(ready(64, hash("other")))), Err(Void::Ready));
        assert_eq!(with(Some(ready(0, hash("64")))), Err(Void::Ready));
        assert_eq!(with(Some(ready(128, hash("128")))), Err(Void::Ready), "not executed yet");
        let until = |valid_until_ms| Some(Ready { valid_until_ms, ..ready(0, chain.id) });
        assert_eq!(with(until(TIME)), Ok(()));
        assert_eq!(with(until(TIME - 1)), Err(Void::Ready), "too long ago");
        assert_eq!(with(until(TIME + VALIDITY_WINDOW_MS + 1)), Err(Void::Ready), "for too long");
    }
    // No node remembers the chain hash of a sequence that 64 does not divide, even if an idle chain
    // checkpointed that sequence.
    let tips = chain.state.tips.clone();
    chain.state.executed(&chain.validators, Sequence(65), View(0), hash("65"), TIME, tips);
    let reconfig = Reconfig::new(Epoch(0), TIME, replace(2));
    let order = chain.sign(reconfig, Some(ready(65, hash("65"))), Some(&new_key()), None);
    assert_eq!(chain.void(&order), Void::Ready);
}

#[test]
fn another_version_of_an_order_is_refused_by_name() {
    let order = orders(&Chain::of(4)).remove(0);
    let mut bytes = encode(&order);
    assert_eq!((bytes[0], decode(&bytes)), (1, Ok(order)));
    bytes[0] = 2;
    let error = decode::<SignedReconfig>(&bytes).unwrap_err().to_string();
    assert!(error.contains("SignedReconfig") && error.contains("version 2"), "{error}");
}

#[test]
fn the_largest_orders_fit_a_vertex_beside_evidence() {
    let keys: Vec<Key> = (0..MAX_ADMINS).map(|at| Key::new(&format!("admin {at}"))).collect();
    let policy = AdminPolicy {
        required: MAX_ADMINS as u8,
        keys: keys.iter().map(|key| key.0.clone()).collect(),
    };
    let signers: Vec<&dyn Signer> = keys.iter().map(|key| key as &dyn Signer).collect();
    for (change, consents) in [
        (Change::RotateAdmins(policy.clone()), MAX_ADMINS),
        (Change::Upgrade { protocol: 2 }, MAX_MEMBERS),
    ] {
        let reconfig = Reconfig::new(Epoch(0), TIME, change);
        let order = SignedReconfig {
            consents: vec![forged(); consents],
            ..SignedReconfig::new(reconfig, hash("chain"), &policy, &signers)
        };
        // Evidence has at most 13 KiB.
        assert!(encode(&order).len() + 3 * 13 * 1024 < MAX_BODY, "{}", encode(&order).len());
    }
}

#[test]
fn a_key_is_used_once_in_a_chain() {
    let mut chain = Chain::of(4);
    let with_key = |chain: &Chain, key: &Key| {
        let public: PublicKey = key.0.clone();
        let changes = [
            Change::Add { name: "m-9".into(), key: public.clone() },
            Change::Rotate { id: NodeId(0), key: public.clone() },
            Change::Replace { id: NodeId(0), key: public.clone() },
        ];
        changes.map(|change| {
            let old = matches!(change, Change::Rotate { .. }).then(|| Key::member(0));
            chain.apply(&chain.order(change, Some(key), old.as_ref())).err()
        })
    };
    let used = [Some(Void::KeyUsed); 3];
    assert_eq!(with_key(&chain, &Key::member(0)), used, "its own");
    assert_eq!(with_key(&chain, &Key::member(1)), used, "another one's");
    assert_eq!(with_key(&chain, &Key::admin()), used);
    assert_eq!(with_key(&chain, &new_key()), [None; 3]);
    chain.end(&chain.order(rotate(2), Some(&new_key()), Some(&Key::member(2))));
    chain.end(&chain.order(Change::Remove { id: NodeId(1) }, None, None));
    assert_eq!(with_key(&chain, &Key::member(2)), used, "rotated away");
    assert_eq!(with_key(&chain, &Key::member(1)), used, "removed");
    assert_eq!(with_key(&chain, &new_key()), used);
    let admin = Key::new("second admin");
    let policy = AdminPolicy::one(admin.0.clone());
    chain.end(&chain.order(Change::RotateAdmins(policy.clone()), Some(&admin), None));
    let order = chain.order(Change::Remove { id: NodeId(0) }, None, None);
    let nobody = Void::Admins(TooFewAdmins { valid: 0, required: 1 });
    assert_eq!(chain.void(&order), nobody, "the old admin key orders nothing");
    let by_new = SignedReconfig::new(order.reconfig, chain.id, &policy, &[&admin]);
    assert!(chain.apply(&by_new).is_ok());
    assert_eq!(with_key(&chain, &Key::admin()), used, "an admin's that went");
}

#[test]
fn only_members_change_and_names_are_not_shared() {
    let chain = Chain::of(4);
    for id in [4, u32::MAX] {
        assert_eq!(
            chain.void(&chain.order(Change::Remove { id: NodeId(id) }, None, None)),
            Void::Member
        );
        assert_eq!(
            chain.void(&chain.order(rotate(id), Some(&new_key()), Some(&Key::member(4)))),
            Void::Member
        );
        assert_eq!(chain.void(&chain.order(replace(id), Some(&new_key()), None)), Void::Member);
    }
    let named = |name: &str| {
        chain.apply(&chain.order(
            Change::Add { name: name.into(), key: new_key().0 },
            Some(&new_key()),
            None,
        ))
    };
    assert_eq!(named("m-2"), Err(Void::Member));
    assert_eq!(named(""), Err(Void::Member));
    assert_eq!(named(&"x".repeat(254)), Err(Void::Member));
    assert!(named(&"x".repeat(253)).is_ok());
}

#[test]
fn ids_are_given_once_in_order() {
    let mut chain = Chain::of(4);
    chain.end(&chain.order(Change::Remove { id: NodeId(3) }, None, None));
    let (change, key) = joins(7);
    chain.end(&chain.order(change, Some(&key), None));
    assert_eq!(chain.ids(), [0, 1, 2, 4], "3 is never given again");
    chain.end(&chain.order(Change::Remove { id: NodeId(4) }, None, None));
    chain.end(&chain.order(Change::Remove { id: NodeId(0) }, None, None));
    let (change, key) = joins(8);
    // Its name is free again.
    let Change::Add { key: public, .. } = change else { unreachable!() };
    chain.end(&chain.order(Change::Add { name: "m-0".into(), key: public }, Some(&key), None));
    assert_eq!((chain.ids(), chain.validators.next_id), (vec![1, 2, 5], NodeId(6)));
    assert_eq!(
        (chain.validators.position(NodeId(5)), chain.validators.position(NodeId(4))),
        (Some(2), None)
    );
}

#[test]
fn the_number_of_validators_stays_possible() {
    let full = Chain::of(MAX_MEMBERS as u32);
    let (change, key) = joins(31);
    assert_eq!(full.void(&full.order(change, Some(&key), None)), Void::Count);
    let mut shrinking = Chain::of(3);
    for id in [0, 1] {
        shrinking.end(&shrinking.order(Change::Remove { id: NodeId(id) }, None, None));
    }
    assert_eq!(shrinking.ids(), [2], "two are a step between three and one");
    assert_eq!(
        shrinking.void(&shrinking.order(Change::Remove { id: NodeId(2) }, None, None)),
        Void::Count
    );
    for number in [3, 4, 5] {
        let (change, key) = joins(number);
        shrinking.end(&shrinking.order(change, Some(&key), None));
    }
    assert_eq!(shrinking.ids(), [2, 3, 4, 5], "one grows to four");

    let mut crash = Chain::with(1, FaultModel::Crash);
    for number in [1, 2] {
        let (change, key) = joins(number);
        crash.end(&crash.order(change, Some(&key), None));
    }
    let (change, key) = joins(3);
    assert_eq!(
        crash.void(&crash.order(change, Some(&key), None)),
        Void::Count,
        "the crash model ends at three"
    );
}

#[test]
fn parameters_must_be_sound() {
    let chain = Chain::of(4);
    let set = |parameters| {
        chain
            .apply(&chain.order(Change::SetParameters(parameters), None, None))
            .map(|next| next.parameters)
    };
    let least = Parameters {
        checkpoint_interval: 1,
        window: 2,
        term_sequences: 1,
        term_ms: 1,
        recent_payloads: 31,
    };
    assert_eq!(set(least), Ok(least));
    for unsound in [
        Parameters { checkpoint_interval: 0, ..least },
        Parameters { window: 1, ..least },
        Parameters { window: 0, ..least },
        Parameters { term_sequences: 0, ..least },
        Parameters { term_ms: 0, ..least },
        Parameters { recent_payloads: 30, ..least },
    ] {
        assert_eq!(set(unsound), Err(Void::Parameters), "{unsound:?}");
    }
}

#[test]
fn extreme_parameters_are_judged_without_overflow() {
    let chain = Chain::of(4);
    for checkpoint_interval in [u64::MAX, u64::MAX / 2 + 1, 1 << 63] {
        let parameters =
            Parameters { checkpoint_interval, window: u64::MAX, ..Parameters::default() };
        let order = chain.order(Change::SetParameters(parameters), None, None);
        assert_eq!(
            chain.void(&order),
            Void::Parameters,
            "{checkpoint_interval}: the window is no two intervals"
        );
    }
}

#[test]
fn the_last_leader_goes_on_if_it_stays() {
    let next = |origin: u64, change: Change, new: Option<&Key>| {
        let mut chain = Chain::of(4);
        chain.state.leaders.newest_origin = View(origin);
        chain.apply(&chain.order(change, new, None)).unwrap()
    };
    let (add, joining) = joins(4);
    for origin in 0..9 {
        let grown = next(origin, add.clone(), Some(&joining));
        assert_eq!(
            (grown.first, grown.leader(View(0))),
            ((origin % 4) as u32, NodeId((origin % 4) as u32))
        );
        let shrunk = next(origin, Change::Remove { id: NodeId(1) }, None);
        let expected = match origin % 4 {
            1 => NodeId(0),
            last => NodeId(last as u32),
        };
        assert_eq!(
            shrunk.leader(View(0)),
            expected,
            "origin {origin}: who leads is a member, not a position"
        );
    }
    // The same holds in the next epoch.
    let mut chain = Chain::of(4);
    chain.state.leaders.newest_origin = View(3);
    chain.end(&chain.order(Change::Remove { id: NodeId(0) }, None, None));
    assert_eq!(
        (
            chain.validators.first,
            chain.validators.leader(View(0)),
            chain.validators.leader(View(1))
        ),
        (2, NodeId(3), NodeId(1))
    );
    chain.state.leaders.newest_origin = View(2);
    chain.end(&chain.order(Change::Remove { id: NodeId(3) }, None, None));
    assert_eq!(chain.validators.leader(View(0)), NodeId(2));
}
