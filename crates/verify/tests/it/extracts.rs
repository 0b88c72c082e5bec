//! The extracts on which the verifiers of all languages agree.

use cretoai_verify::{Options, read_genesis};
use serde_json::{Map, Value, json};
use std::{fs, path::PathBuf};

fn vector(name: &str) -> PathBuf {
    ["../../clients/vectors/extracts", name].iter().collect()
}

fn verify(case: &Value, bytes: &[u8]) -> Result<Value, String> {
    let mut options = Options::default();
    options.pin = case["pin"].as_str().map(|pin| pin.parse().unwrap());
    options.epochs = case["epochs"].as_str().map(vector);
    let genesis = read_genesis(&vector(case["genesis"].as_str().unwrap())).unwrap();
    let mut payloads = Vec::new();
    let summary = options.verify_extract("file".as_ref(), bytes, &genesis, |it| {
        payloads.push(json!([it.sequence.0, it.index, it.time_ms, hex::encode(it.data)]));
        Ok(())
    });
    let text = summary.map_err(|error| error.to_string())?.to_string();
    Ok(json!([text.lines().collect::<Vec<_>>(), payloads]))
}

fn cases() -> Map<String, Value> {
    serde_json::from_slice(&fs::read(vector("index.json")).unwrap()).unwrap()
}

fn file(case: &Value) -> Vec<u8> {
    fs::read(vector(case["file"].as_str().unwrap())).unwrap()
}

#[test]
fn shared_cases_have_the_expected_results() {
    for (name, case) in cases() {
        match (verify(&case, &file(&case)), case["refuses"].as_str()) {
            (Ok(found), None) => {
                assert_eq!(found, json!([case["says"], case["payloads"]]), "{name}")
            }
            (Err(error), Some(cause)) => assert!(error.contains(cause), "{name}: {error}"),
            (result, _) => panic!("{name}: {result:?}"),
        }
    }
}

#[test]
fn extract_with_a_changed_byte_or_cut_anywhere_is_refused() {
    for (name, step) in [("first epoch", 23), ("across restores", 211)] {
        let case = &cases()[name];
        let bytes = file(case);
        for at in (0..100).chain((100..bytes.len()).step_by(step)) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(verify(case, &changed).is_err(), "byte {at}");
            assert!(verify(case, &bytes[..at]).is_err(), "{at} bytes");
        }
    }
}
