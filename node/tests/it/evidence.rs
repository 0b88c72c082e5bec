//! The evidence that a store keeps, as the files that the node exports.

use cretoai_client::api::{Accused, EvidenceItem};
use cretoai_control::keys::MlDsa87;
use cretoai_node::evidence_file::{self, Refused};
use cretoai_store_harness::{Cluster, admin, convict_fourth};
use cretoai_types::{Evidence, Hash, Height, NodeId, OffenceKind, SignedGenesis};

#[test]
fn evidence_that_counted_is_kept_by_every_store() {
    let mut cluster = Cluster::new(4);
    convict_fourth(&mut cluster);
    let found: Vec<_> = cluster.validators[..3]
        .iter()
        .map(|v| v.storage.evidence().page(0, 9).unwrap().0)
        .collect();
    assert!(found.iter().all(|one| *one == found[0]));
    let counted = &found[0][0];
    assert_eq!(
        (counted.offence.accused, counted.offence.kind),
        (NodeId(3), OffenceKind::Fork(Height(1)))
    );
    assert!(matches!(counted.evidence, Evidence::Fork(..)));
    assert_eq!(cluster.validators[0].storage.evidence().page(1, 9).unwrap(), (vec![], 1));

    // The file verifies without anything else, and fails when a word in it is changed.
    let members = cluster.genesis.members();
    let file = evidence_file::item(cluster.genesis.chain_id(), 0, counted, &members[3]);
    let file: EvidenceItem = serde_json::from_slice(&serde_json::to_vec(&file).unwrap()).unwrap();
    let proven = evidence_file::verify(&file, &MlDsa87).unwrap();
    assert!(
        proven.told().contains("node-3")
            && proven.told().contains("two different vertices of height 1"),
        "{}",
        proven.told()
    );
    let genesis = cluster.genesis.clone();
    let signed = SignedGenesis::sign(genesis, &[&admin()]);
    proven.check_genesis(&signed, &MlDsa87).unwrap();
    let framed = EvidenceItem {
        accused: Accused { key: hex::encode(members[2].key.as_bytes()), ..file.accused.clone() },
        ..file.clone()
    };
    assert_eq!(evidence_file::verify(&framed, &MlDsa87), Err(Refused::Signature));
    let renamed = EvidenceItem {
        accused: Accused { name: "node-2".into(), ..file.accused.clone() },
        ..file.clone()
    };
    let renamed =
        evidence_file::verify(&renamed, &MlDsa87).unwrap().check_genesis(&signed, &MlDsa87);
    assert!(matches!(renamed, Err(Refused::OtherKey { .. })));
    let elsewhere = EvidenceItem { chain_id: Hash([1; 32]).to_string(), ..file.clone() };
    assert_eq!(evidence_file::verify(&elsewhere, &MlDsa87), Err(Refused::Signature));
    assert!(matches!(
        evidence_file::verify(&EvidenceItem { epoch: 1, ..file.clone() }, &MlDsa87),
        Err(Refused::Told { field: "epoch", .. })
    ));
    assert!(matches!(
        evidence_file::verify(&EvidenceItem { evidence: "AAAA".into(), ..file }, &MlDsa87),
        Err(Refused::Field { .. })
    ));
}
