//! `audit` on the bundles that the verifiers of all languages share, and its directory.

use cretoai_test_support::paths;
use serde_json::{Map, Value};
use std::{fs, path::Path, process::Command};

const VECTORS: &str = "../clients/vectors/bundles";

/// The exit code, standard output and standard error.
fn audit(arguments: &str) -> (i32, String, String) {
    let mut command = Command::new(paths::program("cretoai"));
    command.current_dir(VECTORS).arg("audit");
    let output = command.args(arguments.split_whitespace()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn shared_bundles_have_the_expected_results() {
    let index = fs::read(Path::new(VECTORS).join("index.json")).unwrap();
    for (name, case) in serde_json::from_slice::<Map<String, Value>>(&index).unwrap() {
        let (code, text, error) = audit(&format!("check {name} {name}.zip"));
        assert_eq!(case["code"], code, "{name}: {text}{error}");
        if let Some(cause) = case["refuses"].as_str() {
            assert!(error.contains(cause), "{name}: {error}");
            assert_eq!(error.lines().next(), case["headline"].as_str(), "{name}");
            continue;
        }
        assert_eq!(case["says"], text.lines().collect::<Value>(), "{name}");
        let text = audit(&format!("check {name} {name}.zip -ojson")).1;
        assert_eq!(case["json"], text.parse::<Value>().unwrap(), "{name}");
    }
}

#[test]
fn strict_is_accepted_and_changes_no_exit_code() {
    for (name, code) in
        [("witnesses", 0), ("monitors-in-turn", 0), ("policy-without-anchors", 3), ("log-cut", 3)]
    {
        assert_eq!(audit(&format!("check {name} {name}.zip --strict")).0, code, "{name}");
    }
}

#[test]
fn agreed_period_fills_the_open_ends_of_a_directory() {
    let period = "--since=2026-03-01T00:10Z --until=2026-03-01T01:00Z";
    let (code, text, _) = audit(&format!("check open-period open-period.zip {period}"));
    assert!(code == 0 && !text.contains("the owner chose"), "{text}");

    let (code, _, error) = audit("check open-end open-end.zip --until=2026-03-02");
    assert!(code == 1 && error.starts_with("This file is not for the agreed"), "{error}");
    let error = audit("check open-end open-end.zip --since=2026-03-01").2;
    assert!(error.contains("differs from the directory's"), "{error}");
}

#[test]
fn damaged_file_of_the_auditor_is_not_blamed_on_the_bundle() {
    for damaged in ["audit.json", "genesis", "policy", "a.anchors"] {
        let own = tempfile::tempdir().unwrap();
        for file in fs::read_dir(Path::new(VECTORS).join("monitor-fills-outage")).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), own.path().join(file.file_name())).unwrap();
        }
        fs::write(own.path().join(damaged), "damaged\n").unwrap();

        let (code, _, error) = audit(&format!("check {} witnesses.zip", own.path().display()));
        let (headline, cause) = error.split_once('\n').unwrap();
        assert!(code == 1 && headline.contains("a file on your side"), "{error}");
        assert!(cause.contains(damaged), "{error}");
    }
}

#[cfg(unix)]
#[test]
fn workpapers_and_entries_are_for_their_owner_alone() {
    use std::os::unix::fs::PermissionsExt;

    let work = tempfile::tempdir().unwrap();
    let [report, entries] = ["report", "entries"].map(|name| work.path().join(name));
    let flags = format!("--report={} --entries={}", report.display(), entries.display());
    assert_eq!(audit(&format!("check witnesses witnesses.zip {flags}")).0, 0);

    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    for directory in [report, entries] {
        assert_eq!(mode(&directory), 0o700);
        for file in fs::read_dir(directory).unwrap() {
            assert_eq!(mode(&file.unwrap().path()), 0o600);
        }
    }
}

#[test]
fn new_directory_judges_a_bundle_and_is_never_overwritten() {
    let work = tempfile::tempdir().unwrap();
    let own = work.path().join("march").display().to_string();
    let init = format!(
        "init {own} --genesis=witnesses/genesis --topic=audit --policy=witnesses/policy \
         --since=2026-03-01T00:10Z --until=2026-03-01T01:00Z"
    );
    let (code, text, _) = audit(&init);
    assert!(code == 0 && text.contains("audit bundle --topic=audit --since=2026-03-01T00:10"));
    assert!(audit(&init).2.contains("is not empty"));
    assert!(audit(&format!("expect {own} short")).2.contains("8 bytes"));
    assert!(audit(&format!("expect {own} order-4711 --topic=other")).2.contains("must be one of"));
    assert_eq!(audit(&format!("expect {own} order-4711")).0, 0);
    assert!(audit(&format!("watch {own} --name=../x --once")).2.contains("--name"));
    let late = format!("init {own}/late --genesis=witnesses/genesis --topic=a --since=2020-01-01");
    assert!(audit(&late).2.contains("the period has begun"));
    assert!(audit(&format!("check {own} witnesses")).2.contains("name the ZIP file"));
    let check = format!("check {own} --entries={own}/entries");
    assert_eq!(audit(&format!("{check} other-period.zip")).0, 1);
    let entries = work.path().join("march/entries/1-audit.csv");
    assert!(!entries.exists());
    assert_eq!(audit(&format!("{check} witnesses.zip")).0, 0);
    assert_eq!(fs::read_to_string(entries).unwrap().lines().count(), 4);
}

#[test]
fn new_origin_counts_only_once_the_auditor_has_added_it() {
    let work = tempfile::tempdir().unwrap();
    let own = work.path().join("march").display().to_string();
    let settings = fs::read(Path::new(VECTORS).join("origin-added/audit.json")).unwrap();
    let key = serde_json::from_slice::<Value>(&settings).unwrap()["origins"][0]["key"].clone();
    let add = |key: &str, time: &str| audit(&format!("add-origin {own} {key} --since={time}"));
    let (key, time) = (key.as_str().unwrap(), "2026-03-01T00:35Z");
    assert_eq!(audit(&format!("init {own} --genesis=origin-added/genesis --topic=audit")).0, 0);
    assert!(add(key, time).2.contains("needs a policy"));
    fs::copy(Path::new(VECTORS).join("witnesses/policy"), format!("{own}/policy")).unwrap();
    let check = format!("check {own} origin-added.zip");
    assert!(audit(&check).1.contains("which is not trusted"));
    assert!(add("nonsense", time).2.contains("NAME+ID+BASE64"));
    assert!(add(key, time).2.contains("counts only from now on"));
    assert!(add(key, "2026-03-02").2.contains("twice"));
    let report = audit(&check).1;
    assert!(report.contains("for origin") && !report.contains("not trusted"), "{report}");
    // The new log alone has cosignatures throughout, but was added after the period.
    let (code, report, _) = audit(&format!("check {own} origin-before-its-time.zip"));
    assert!(code == 3 && report.contains("coverage: 0.00%"), "{report}");
}

#[test]
fn status_adds_the_monitors_up_and_projects_the_bundle() {
    for (name, code, minutes) in [
        ("monitors-in-turn", 0, 50),
        ("partial-monitor", 3, 17),
        ("no-anchors", 3, 0),
        ("witnesses", 0, 0),
    ] {
        let (found, text, _) = audit(&format!("status {name} -ojson"));
        let status: Value = text.parse().unwrap();
        assert_eq!((found, status["watchedMs"].as_u64()), (code, Some(minutes * 60_000)), "{name}");
    }
    // Four records in an hour are three in the period.
    assert!(audit("status monitors-in-turn").1.contains("at least 192 bytes"));
    assert_eq!(audit("status kept-conflict").0, 1);
}

#[test]
fn new_and_upgraded_directories_require_orders_and_content() {
    let work = tempfile::tempdir().unwrap();
    let own = work.path().join("march").display().to_string();
    let verdicts = || {
        ["erased-by-order", "erased-orders-removed", "digests-agreed"].map(|name| {
            let anchors = Path::new(VECTORS).join(name).join("a.anchors");
            fs::copy(anchors, format!("{own}/a.anchors")).unwrap();
            let report: Value = audit(&format!("check {own} {name}.zip -ojson")).1.parse().unwrap();
            report["verdict"].as_str().unwrap().to_owned()
        })
    };
    let init = format!("init {own} --genesis=erased-by-order/genesis --topic=audit");
    assert_eq!(audit(&format!("{init} --digest-topic=other")).0, 1);
    assert_eq!(audit(&init).0, 0);
    assert_eq!(verdicts(), ["erased", "unproved", "withheld"]);
    fs::remove_file(format!("{own}/requirements.json")).unwrap();
    assert_eq!(verdicts(), ["erased", "erased", "witnessed"]);
    assert_eq!(audit(&format!("upgrade {own}")).0, 0);
    assert_eq!(verdicts(), ["erased", "unproved", "withheld"]);
    for flags in ["--digest-topic=audit", ""] {
        assert_eq!(audit(&format!("upgrade {own} {flags}")).0, 0);
        assert_eq!(verdicts(), ["erased", "unproved", "witnessed"]);
    }
}
