//! Offers of several owners give one genesis, and an offer that does not fit is refused by name.

use cretoai_test_support::objects::{CREATED_MS, Check, Key};
use cretoai_types::{
    Genesis, GenesisError, GenesisMember, Offer, OfferError, SignedGenesis, Signer, Version,
    decode, encode,
};

fn admin(owner: &str) -> Key {
    Key::new(&format!("admin of {owner}"))
}

fn offer(owner: &str, count: usize) -> Offer {
    let member = |ordinal: usize| {
        let name = format!("{owner}-{ordinal}");
        let key = Key::new(&name);
        let proof = key.sign(&Genesis::possession_message("trade", &name));
        GenesisMember { name, key: key.0, proof }
    };
    Offer {
        version: Version,
        chain_name: "trade".into(),
        admin: admin(owner).0,
        members: (0..count).map(member).collect(),
        made_ms: CREATED_MS + owner.len() as u64,
    }
}

fn four() -> Vec<Offer> {
    ["alice", "bob", "carol", "dave"].map(|owner| offer(owner, 1)).into()
}

#[test]
fn all_owners_make_the_same_genesis_and_three_of_four_have_to_sign() {
    let mut offers = four();
    let genesis = Genesis::of_owners(&offers, &Check).unwrap();
    assert_eq!(genesis.protocol, cretoai_types::PROTOCOL);
    offers.rotate_left(2);
    let read: Vec<Offer> = offers.iter().map(|offer| decode(&encode(offer)).unwrap()).collect();
    assert_eq!(Genesis::of_owners(&read, &Check).unwrap().chain_id(), genesis.chain_id());
    let names: Vec<&str> = genesis.members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["alice-0", "bob-0", "carol-0", "dave-0"]);
    assert_eq!(genesis.created_ms, CREATED_MS + 3, "no offer puts the beginning off");
    let founders: Vec<_> = genesis.founders().map(|(name, key)| (name, key.clone())).collect();
    assert_eq!(founders, ["alice", "bob", "carol", "dave"].map(|name| (name, admin(name).0)));

    let keys: Vec<Key> = ["dave", "alice", "carol"].map(admin).into();
    let signers: Vec<&dyn Signer> = keys.iter().map(|key| key as &dyn Signer).collect();
    let signed = |signers| SignedGenesis::sign(genesis.clone(), signers).verify(&Check);
    assert!(matches!(signed(&signers[..2]), Err(GenesisError::Admins(_))));
    assert_eq!(signed(&signers), Ok(()));
}

#[test]
fn an_offer_that_does_not_fit_is_named() {
    type Spoil = fn(&mut Vec<Offer>);
    let cases: [(Spoil, &str); 7] = [
        (|offers| offers[1].members[0].name = "bob-1".into(), "one names \"bob-1\""),
        (|offers| offers[1].members.push(offer("alice", 1).members.remove(0)), "\"alice-0\""),
        (|offers| offers[1].members.clear(), "one names \"\""),
        (|offers| offers.push(offer("bob", 2)), "two offers of \"bob\""),
        (|offers| offers[2].chain_name = "other".into(), "\"carol\" is for chain \"other\""),
        (
            |offers| offers[3].members[0].proof = cretoai_test_support::objects::forged(),
            "proof of possession",
        ),
        (|offers| offers[3].admin = admin("alice").0, "admin policy"),
    ];
    for (spoil, words) in cases {
        let mut offers = four();
        spoil(&mut offers);
        let told = Genesis::of_owners(&offers, &Check).unwrap_err().to_string();
        assert!(told.contains(words), "{words:?} is not in {told:?}");
    }
    let none = Genesis::of_owners(&[], &Check);
    assert_eq!(none, Err(OfferError::Genesis(GenesisError::MemberCount(0))));
}
