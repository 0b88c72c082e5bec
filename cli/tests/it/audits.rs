//! `verify` on the audits that the verifiers of all languages share, and its memory.

use cretoai_test_support::paths;
use serde_json::{Map, Value};
use std::{fs, io, path::Path, process::Command};

const VECTORS: &str = "../clients/vectors/audits";

/// The flags with which an intact extract of the first epoch passes without anchors.
const ACCEPTING: &str = "--genesis=chain.genesis --epochs=first.epochs --unanchored";

/// The exit code, standard output and standard error.
fn verify(home: &Path, arguments: &str) -> (i32, String, String) {
    let mut command = Command::new(paths::program("cretoai"));
    command.current_dir(VECTORS).arg("--home").arg(home).arg("verify");
    let output = command.args(arguments.split_whitespace()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(VECTORS).join(name)).unwrap()
}

#[test]
fn shared_cases_have_the_expected_results() {
    for (name, case) in serde_json::from_str::<Map<String, Value>>(&read("index.json")).unwrap() {
        let given = case["given"].as_object().unwrap().iter();
        let flag = |(name, value): (&String, &Value)| match value.as_str() {
            Some(text) => format!("--{name}={text}"),
            None => format!("--{name}"),
        };
        let flags: Vec<_> = given.map(flag).collect();
        let flags = flags.join(" ").replace("--file=", "");
        let run = |more| verify(tempfile::tempdir().unwrap().path(), &format!("{flags} {more}"));
        let (code, text, error) = run("--strict");
        assert_eq!(case["code"], code, "{name}: {text}{error}");
        if let Some(cause) = case["refuses"].as_str() {
            assert!(error.contains(cause), "{name}: {error}");
            assert_eq!(error.lines().next(), case["headline"].as_str(), "{name}");
            continue;
        }
        assert_eq!(case["says"], text.lines().collect::<Value>(), "{name}");
        let (code, text, _) = run("-ojson");
        assert_eq!(case["json"], text.parse::<Value>().unwrap(), "{name}");
        // Only a receipt passes with a warning, unless --strict is given.
        let is_receipt = case["json"]["verdict"].is_null();
        assert_eq!(
            Some(code.into()),
            if is_receipt { Some(0) } else { case["code"].as_i64() },
            "{name}"
        );
    }
}

#[test]
fn exit_code_is_the_verdict_even_if_nobody_reads_the_output() {
    for (arguments, code) in [("chain.genesis", 1), ("honest.extract", 3)] {
        let (home, (reader, writer)) = (tempfile::tempdir().unwrap(), io::pipe().unwrap());
        drop(reader);
        let mut command = Command::new(paths::program("cretoai"));
        command.current_dir(VECTORS).arg("--home").arg(home.path());
        command.args(["verify", "--genesis=chain.genesis"]).args(arguments.split(' '));
        let status = command.stdout(writer.try_clone().unwrap()).stderr(writer).status();
        assert_eq!(status.unwrap().code(), Some(code), "{arguments}");
    }
}

#[test]
fn genesis_of_another_chain_gets_a_next_step() {
    for file in ["plain.receipt", "event.proof", "honest.extract"] {
        let home = tempfile::tempdir().unwrap();
        let (code, _, error) = verify(home.path(), &format!("{file} --genesis=erased.genesis"));
        assert!(code == 1 && error.starts_with("This file is from another ledger"), "{error}");
    }
}

#[test]
fn remembered_file_refuses_a_fork_and_is_lost_in_a_restore() {
    for earlier in ["plain.receipt", "event.proof", "honest.extract"] {
        let home = tempfile::tempdir().unwrap();
        let run = |file: &str| verify(home.path(), &format!("{file} {ACCEPTING}"));
        assert_eq!(run(earlier).0, 0);
        let (code, _, error) = run("rolled-back.extract");
        assert!(code == 1 && error.contains(earlier) && error.contains("rolled-back"), "{error}");
        let (code, text, _) = verify(home.path(), "restored.extract --genesis=restored.genesis");
        assert!(code == 3 && text.contains("warning: lost") && text.contains(earlier), "{text}");
        assert_eq!(run("honest.extract").0, 0);
    }
}

#[test]
fn timed_trust_file_is_found_beside_the_plain_one() {
    let home = tempfile::tempdir().unwrap();
    for (from, to) in [("plain.epochs", "chain.epochs"), ("timed.epochs", "chain.epochs.timed")] {
        fs::copy(Path::new(VECTORS).join(from), home.path().join(to)).unwrap();
    }
    let epochs = format!("--epochs={}/chain.epochs", home.path().display());
    let (_, _, error) =
        verify(home.path(), &format!("retired.extract --genesis=chain.genesis {epochs}"));
    assert!(error.contains("dated outside its epoch"), "{error}");
}

#[test]
fn dates_and_new_genesis_are_found_beside_an_extract() {
    let work = tempfile::tempdir().unwrap();
    let copy = |from: &str, to: &str| fs::copy(Path::new(VECTORS).join(from), work.path().join(to));
    let run = |flag: &str| {
        let file = work.path().join("a").display().to_string();
        let home = tempfile::tempdir().unwrap();
        verify(home.path(), &format!("{file} --genesis=chain.genesis {flag}")).0
    };
    copy("honest.extract", "a").unwrap();
    assert_eq!(run("--unanchored"), 3);
    copy("first.epochs", "a.timed").unwrap();
    assert_eq!(run("--unanchored"), 0);

    copy("after-restore.extract", "a").unwrap();
    assert_eq!(run("--anchors=earlier-restore.anchors"), 1);
    copy("restored.genesis", "a.genesis").unwrap();
    assert_eq!(run("--anchors=earlier-restore.anchors"), 0);
    assert_eq!(run("--unanchored"), 3, "anybody can claim a restore");
}

#[test]
fn all_forms_of_csv_equal_the_shared_files() {
    let home = tempfile::tempdir().unwrap();
    for form in ["csv", "csv-excel", "csv-exact"] {
        let flags = format!("cells.extract --genesis=chain.genesis --entries=- --format={form}");
        let (_, text, error) = verify(home.path(), &flags);
        assert!(text == read(&format!("cells.{form}")), "{form}");
        assert_eq!(error.contains("4 cells were escaped and 1 were cut"), form == "csv-excel");
        assert_eq!(error.contains("1 are too long for Excel"), form == "csv");
        assert_eq!(text.contains("[cut]"), form == "csv-excel");
    }
}

#[test]
fn remembered_receipt_takes_its_time_from_the_proof_beside_it() {
    let home = tempfile::tempdir().unwrap();
    let proof = fs::read(Path::new(VECTORS).join("event.proof")).unwrap();
    let receipt = home.path().join("event.receipt");
    fs::write(&receipt, cretoai_verify::Proof::decode(&proof).unwrap().receipt.encode()).unwrap();
    fs::write(receipt.with_extension("proof"), proof).unwrap();
    let run = |file: &str| verify(home.path(), &format!("{file} --genesis=chain.genesis"));
    assert_eq!(run(receipt.to_str().unwrap()).0, 0);
    assert!(run("shortened.extract").2.contains("conflict with"));
}

#[test]
fn key_rotation_after_a_rollback_does_not_erase_a_remembered_file() {
    let home = tempfile::tempdir().unwrap();
    let run = |file: &str| verify(home.path(), &format!("{file} --genesis=chain.genesis"));
    assert_eq!(run("event.proof").0, 0);
    // The second run knows that the epoch ended before the remembered record.
    for _ in 0..2 {
        let (code, _, error) = run("rotated.extract");
        assert!(code == 1 && error.contains("event.proof"), "{error}");
    }
}

#[test]
fn refused_file_leaves_no_epochs_behind() {
    let home = tempfile::tempdir().unwrap();
    for (file, code) in [("rotated", 1), ("honest", 0)] {
        let flags = format!("{file}.extract --genesis=chain.genesis --anchors=honest.anchors");
        assert_eq!(verify(home.path(), &flags).0, code);
    }
}

#[test]
fn receipt_from_the_middle_of_a_remembered_fork_names_it() {
    for fork in ["rotation.extract", "rotated.extract"] {
        let home = tempfile::tempdir().unwrap();
        let run = |file| verify(home.path(), &format!("{file} --genesis=chain.genesis -ojson"));
        assert!(run(fork).1.contains(r#""verdict":"unanchored""#));
        let (code, text, error) = run("plain.receipt");
        assert!(code == 1 && text.contains("conflict") && error.contains(fork), "{error}");
    }
}

#[test]
fn stored_epoch_times_do_not_vouch_for_dates_after_their_fetch() {
    let home = tempfile::tempdir().unwrap();
    let run = || verify(home.path(), "honest.extract --genesis=chain.genesis --unanchored -ojson");
    let report: Value = run().1.parse().unwrap();
    let times = home.path().join("times").join(report["chainId"].as_str().unwrap());
    fs::create_dir(times.parent().unwrap()).unwrap();
    let last_ms = report["lastTimeMs"].as_u64().unwrap();
    for (minutes, code) in [(15_u64, 0), (16, 3)] {
        let fetched_ms = last_ms - minutes * 60_000;
        fs::write(&times, cretoai_types::encode(&(0_u32, fetched_ms))).unwrap();
        assert_eq!(run().0, code, "{minutes}");
    }
    // A file without a fetch time.
    fs::write(&times, [0; 4]).unwrap();
    assert!(run().1.contains("dates are unchecked"));
}

#[test]
fn remembered_extract_across_a_restore_is_judged_by_the_epochs_of_the_new_chain() {
    let home = tempfile::tempdir().unwrap();
    let run = || verify(home.path(), "restored.extract --genesis=restored.genesis -ojson").1;
    let report: Value = run().parse().unwrap();
    // The two chains of the vectors share their keys, but a real restore makes new ones.
    let (path, pin) = (home.path().join("verified.jsonl"), format!("0:{}", "7".repeat(64)));
    let lines = fs::read_to_string(&path).unwrap().replace(report["pin"].as_str().unwrap(), &pin);
    fs::remove_dir_all(home.path().join("epochs")).unwrap();
    fs::remove_file(&path).unwrap();
    assert_eq!(verify(home.path(), &format!("honest.extract {ACCEPTING}")).0, 0);
    fs::write(&path, lines).unwrap();
    // The first run knows only the old chain's epochs, and stores those that refute the pin.
    for is_disputed in [false, true] {
        let text = run();
        assert_eq!(text.contains("contradicts the known epochs"), is_disputed, "{text}");
    }
}

#[test]
fn erased_rows_equal_the_shared_file_and_pass_any_event_period() {
    let home = tempfile::tempdir().unwrap();
    let flags = "erased-reasons.extract --genesis=erased.genesis --entries=- --format=csv";
    let (code, text, _) = verify(home.path(), flags);
    assert_eq!((code, text), (3, read("erased.csv")));
    let text = verify(home.path(), &format!("{flags} --event-until=2000-01-01")).1;
    assert_eq!(text.matches(",\"erased\",").count(), 8);
}
