//! The cases in `clients/vectors/cases`, which the verifiers of all languages share.

use cretoai_verify::{
    Document, FileError, Options, Proof, Report, Restored, Verified, read_genesis,
};
use serde_json::{Map, Value};
use std::{fs, path::PathBuf};

fn path(name: &str) -> PathBuf {
    ["../../clients/vectors/cases", name].iter().collect()
}

fn verify(case: &Value, restored: &[&str]) -> Result<Report, FileError> {
    let file = |field: &str| case[field].as_str().map(path);
    let mut options = Options::default();
    options.pin = case["pin"].as_str().map(|pin| pin.parse().unwrap());
    (options.epochs, options.data) = (file("epochs"), file("data"));
    options.restored = restored.iter().copied().map(path).collect();
    options.verify(&file("file").unwrap(), &read_genesis(&file("genesis").unwrap())?)
}

fn cases() -> Map<String, Value> {
    serde_json::from_slice(&fs::read(path("index.json")).unwrap()).unwrap()
}

#[test]
fn every_case_has_the_expected_result() {
    for (name, case) in cases() {
        match (verify(&case, &[]), case["says"].as_array(), case["refuses"].as_str()) {
            (Ok(report), Some(lines), _) => {
                let text = report.to_string();
                assert_eq!(*lines, text.lines().collect::<Vec<_>>(), "{name}");
                assert_eq!(case["final"], report.verified.receipt().is_final(), "{name}");
            }
            (Err(FileError::Invalid { error, .. }), _, Some(cause)) => {
                assert!(error.to_string().contains(cause), "{name}: {error}");
            }
            (result, ..) => panic!("{name}: {:?}", result.map(|report| report.to_string())),
        }
    }
}

#[test]
fn changed_byte_of_proof_or_data_is_refused() {
    let genesis = read_genesis(&path("chain.genesis")).unwrap();
    let [proof, data] = ["bytes.proof", "data.txt"].map(|name| fs::read(path(name)).unwrap());
    let holds = |proof: &[u8], data: &[u8]| {
        let document = Document::read(data).unwrap();
        Verified::new(proof, &genesis).and_then(|verified| verified.with_data(&document)).is_ok()
    };
    let changed = |bytes: &[u8], at: usize| {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1;
        bytes
    };
    assert!(holds(&proof, &data));
    assert_eq!(Proof::decode(&proof).unwrap().encode(), proof);
    // The signature fills the rest of the file.
    for at in (0..700).chain((700..proof.len()).step_by(61)) {
        assert!(!holds(&changed(&proof, at), &data), "byte {at} of the proof");
    }
    for at in 0..data.len() {
        assert!(!holds(&proof, &changed(&data, at)), "byte {at} of the data");
    }
}

#[test]
fn digest_covers_data_beyond_the_payload_limit() {
    let digest = |bytes: &[u8]| Document::read(bytes).unwrap().digest().to_owned();
    // The test vector of FIPS 180-2 for one million times "a".
    let expected = "sha256:cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0";
    assert_eq!(digest(&vec![b'a'; 1_000_000]), expected);
}

#[test]
fn restores_are_followed_through_every_given_genesis() {
    let case = &cases()["epoch 0"];
    let restored = |names: &[&str]| match verify(case, names) {
        Ok(report) => report.restored.unwrap(),
        Err(FileError::NotKept { restored, .. }) => restored,
        Err(error) => panic!("{error}"),
    };
    let [once, twice, early] = ["once.genesis", "twice.genesis", "early.genesis"];
    assert!(matches!(restored(&[once]), Restored::Kept { .. }));
    assert!(matches!(restored(&[twice]), Restored::Unknown { .. }));
    let kept = Restored::Kept { chain: read_genesis(&path(twice)).unwrap().chain_id() };
    assert_eq!([restored(&[once, twice]), restored(&[twice, once])], [kept; 2]);
    assert!(matches!(restored(&[early]), Restored::Lost { origin: Some(_), .. }));
    assert!(matches!(restored(&["chain.genesis"]), Restored::Lost { origin: None, .. }));
    assert!(verify(case, &[twice]).is_err() && verify(case, &[early]).is_err());
}
