//! `node.toml`: honoured or refused by name.

use cretoai_node::config::{Config, ConfigError};
use cretoai_types::{FaultModel, Quorum};
use proptest::prelude::*;
use std::path::{Path, PathBuf};

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Some("prod-0"))
}

fn refused(text: &str) -> String {
    parse(text).expect_err(text).to_string()
}

#[test]
fn the_documented_file_is_valid_and_shows_the_defaults() {
    let path = Path::new("../config/node.toml");
    let documented = Config::load(path, None).unwrap();
    assert_eq!(documented.node.id, "node-1");
    assert_eq!(documented.network.bootstrap_peers.len(), 2);
    let mut expected = parse("").unwrap();
    expected.node.id = documented.node.id.clone();
    expected.network.bootstrap_peers = documented.network.bootstrap_peers.clone();
    assert_eq!(documented, expected);
}

#[test]
fn budget_above_the_default_opts_out_of_the_overload_interval() {
    assert!(parse("").unwrap().consensus.adapts_to_overload());
    for (budget, adapts) in [(50, true), (200, true), (201, false)] {
        let config = parse(&format!("[consensus]\nmax_decisions_per_second = {budget}")).unwrap();
        assert_eq!(config.consensus.adapts_to_overload(), adapts, "{budget}");
    }
}

#[test]
fn file_saved_on_windows_gives_the_same_configuration_or_names_its_encoding() {
    let text = "# Zürich\n[node]\nid = 'zurich'\n[storage]\ncache_size_mb = 9\n";
    let directory = tempfile::tempdir().unwrap();
    let load = |bytes: Vec<u8>| {
        let path = directory.path().join("node.toml");
        std::fs::write(&path, bytes).unwrap();
        Config::load(&path, None)
    };
    let utf16 = |text: &str, order: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    };
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()]
    {
        assert_eq!(load(bytes).unwrap(), Config::parse(text, None).unwrap());
    }
    let latin1 = text.chars().map(|character| character as u8).collect();
    for bytes in [latin1, utf16("[node]\nid = 'a'\n", u16::to_le_bytes)] {
        let error = load(bytes).unwrap_err().to_string();
        assert!(error.contains("save it as UTF-8"), "{error}");
    }
}

/// Every node must start with any setting that the API server accepts in a CretoCluster.
#[test]
fn the_ranges_of_a_cretocluster_are_valid_here() {
    let schema = include_str!("../../../crds/yaml/cretoclusters.yaml");
    for (field, section, key) in [
        ("finalityTimeoutMs", "consensus", "finality_timeout_ms"),
        ("maxPendingVertices", "consensus", "max_pending_vertices"),
        ("cacheSizeMb", "storage", "cache_size_mb"),
        ("writeBufferMb", "storage", "write_buffer_mb"),
        ("maxAgeHours", "storage", "retention_hours"),
        ("maxSizeMb", "storage", "retention_mb"),
    ] {
        for end in ["minimum: ", "maximum: "] {
            // The schema of a field has a description; its default has none.
            let after = schema.split(&format!("{field}:\n")).nth(1).expect(field);
            let value = after.split(end).nth(1).and_then(|rest| rest.lines().next()).expect(end);
            let value = value.trim_end_matches(".0");
            parse(&format!("[{section}]\n{key} = {value}")).expect(field);
        }
    }
}

#[test]
fn folders_follow_data_dir_unless_they_say_otherwise() {
    let config = parse("[node]\ndata_dir = '/x'\n[storage]\npath = '/fast/db'").unwrap();
    assert_eq!(config.crypto.key_path, PathBuf::from("/x/keys"));
    assert_eq!(config.storage.path, PathBuf::from("/fast/db"));
}

#[test]
fn the_pods_name_comes_before_the_files_and_one_of_them_is_needed() {
    assert_eq!(Config::parse("[node]\nid = 'a'", Some("b")).unwrap().node.id, "b");
    assert_eq!(Config::parse("[node]\nid = 'a'", Some("")).unwrap().node.id, "a");
    let missing = Config::parse("", None).unwrap_err().to_string();
    assert!(missing.contains("node.id") && missing.contains("POD_NAME"), "{missing}");
    for name in ["", "A", "a b", "a/b", &"a".repeat(254)] {
        assert!(Config::parse(&format!("[node]\nid = '{name}'"), None).is_err(), "{name}");
    }
}

#[test]
fn what_this_node_does_not_offer_is_refused_with_the_reason() {
    for (text, words) in [
        ("[consensus]\nalgorithm = 'raft'", ["consensus.algorithm", "\"raft\"", "\"bft\""]),
        ("[storage]\nbackend = 'sled'", ["storage.backend", "\"sled\"", "\"rocksdb\""]),
        (
            "[crypto]\nsignature_algorithm = 'ed25519'",
            ["crypto.signature_algorithm", "\"ed25519\"", "\"ml-dsa-87\""],
        ),
        (
            "[crypto]\nhash_algorithm = 'sha256'",
            ["crypto.hash_algorithm", "\"sha256\"", "\"blake3\""],
        ),
        ("[node]\nlog_level = 'loud'", ["node.log_level", "\"loud\"", "\"info\""]),
        ("[node]\ndata_dir = 7", ["node.data_dir", "7", "double quotes"]),
        ("[node]\ndata_dir = ''", ["node.data_dir", "\"\"", "directory"]),
        ("[consensus]\nquorum_threshold = 0.5", ["consensus.quorum_threshold", "0.5", "above 0.5"]),
        ("[consensus]\nquorum_threshold = nan", ["consensus.quorum_threshold", "nan", "above 0.5"]),
        (
            "[consensus]\nfinality_timeout_ms = 1",
            ["consensus.finality_timeout_ms", "1", "50 to 60000"],
        ),
        (
            "[consensus]\nmax_pending_vertices = -1",
            ["consensus.max_pending_vertices", "-1", "32 to 1000000"],
        ),
        (
            "[consensus]\ntrusted_checkpoint = '7'",
            ["consensus.trusted_checkpoint", "\"7\"", "colon"],
        ),
        (
            "[network]\nlisten_addr = 'localhost'",
            ["network.listen_addr", "\"localhost\"", "0.0.0.0:9000"],
        ),
        ("[network]\nquic_port = 0", ["network.quic_port", "0", "1 to 65535"]),
        ("[network]\nquic_port = 65536", ["network.quic_port", "65536", "1 to 65535"]),
        ("[network]\nbootstrap_peers = 'x'", ["network.bootstrap_peers", "\"x\"", "list"]),
        ("[network]\nbootstrap_peers = [1]", ["network.bootstrap_peers", "1", "double quotes"]),
        (
            "[network]\nbootstrap_peers = ['/ip4/1/udp/1/quic']",
            ["network.bootstrap_peers", "/ip4/1/udp/1/quic", "IPv4"],
        ),
        ("[network]\ndiscovery = 'magic'", ["network.discovery", "\"magic\"", "\"mdns\""]),
        (
            "[network]\ndiscovery = 'static'\nbootstrap_peers = ['/dns/a/udp/1/quic']",
            ["network.bootstrap_peers", "/dns/a/udp/1/quic", "\"dns\""],
        ),
        ("[network]\ndiscovery = 'dht'", ["network.dht_bootstrap", "[]", "10.0.0.1:9002"]),
        (
            "[network]\ndht_bootstrap = ['10.0.0.1:9002']",
            ["network.dht_bootstrap", "10.0.0.1:9002", "\"dht\""],
        ),
        (
            "[network]\ndiscovery = 'dht'\ndht_bootstrap = ['dht.example:1']",
            ["network.dht_bootstrap", "dht.example:1", "10.0.0.1:9002"],
        ),
        (
            "[network]\ndiscovery = 'dht'\ndht_bootstrap = ['10.0.0.1:9002']\ndht_port = 9001",
            ["network.dht_port", "9001", "9002"],
        ),
        (
            "[network]\ndiscovery = 'dht'\ndht_bootstrap = ['10.0.0.1:9002']\n\
             listen_addr = '[::]:9000'",
            ["network.listen_addr", "[::]:9000", "IPv4"],
        ),
        (
            "[network.nat]\nexternal_address = '203.0.113.7:9001'",
            ["network.nat.external_address", "203.0.113.7:9001", "bootstrap_peers"],
        ),
        (
            "[network.nat]\nstun_servers = ['203.0.113.1:3478']",
            ["network.nat.stun_servers", "203.0.113.1:3478", "\"dht\""],
        ),
        (
            "[network]\ndiscovery = 'mdns'\nnat.external_address = '0.0.0.0:9001'",
            ["network.nat.external_address", "0.0.0.0:9001", "203.0.113.7:9001"],
        ),
        (
            "[[network.nat.turn_servers]]\nurl = 'turns:relay'\nusername = 'u'",
            ["network.nat.turn_servers.url", "turns:relay", "turn:203.0.113.1:3478"],
        ),
        (
            "[[network.nat.turn_servers]]\nurl = 'turn:relay'\nusername = 'u'",
            ["network.nat.turn_servers.credential_file", "path", "password"],
        ),
        ("[storage]\ncache_size_mb = 1", ["storage.cache_size_mb", "1", "8 to"]),
        ("[metrics]\nenabled = 'yes'", ["metrics.enabled", "\"yes\"", "true or false"]),
        ("[metrics]\nendpoint = '/ready'", ["metrics.endpoint", "\"/ready\"", "taken"]),
        ("[metrics]\nendpoint = '/{x}'", ["metrics.endpoint", "/{x}", "path"]),
        ("[metrics]\nport = 9000", ["metrics.port", "9000", "9090"]),
        ("[traces]\nendpoint = 'https://c:4318'", ["traces.endpoint", "https://c:4318", "http://"]),
        ("[traces]\nendpoint = 'http://c/v1'", ["traces.endpoint", "http://c/v1", ":4318"]),
        ("[traces]\none_in = 0", ["traces.one_in", "0", "1 to 1000000000"]),
        ("[crypto]\nkey_path = '/data/db/keys'", ["crypto.key_path", "/data/db/keys", "own"]),
        ("[storage]\npath = '/data/keys'", ["crypto.key_path", "/data/keys", "own"]),
    ] {
        let error = refused(text);
        for word in words {
            assert!(error.contains(word), "{text}: {error}: no {word}");
        }
    }
}

#[test]
fn unknown_keys_and_sections_are_refused_with_the_known_ones() {
    let error = refused("[consensus]\nquorum_treshold = 0.67");
    assert!(
        error.contains("consensus.quorum_treshold") && error.contains("quorum_threshold"),
        "{error}"
    );
    let error = refused("[backup]\nx = 1");
    assert!(error.contains("`backup`") && error.contains("`storage`"), "{error}");
    assert!(refused("id = 'x'").contains("`id`"));
    assert!(refused("node = 'x'").contains("section"));
    let error = refused("[network]\nnat = 'x'");
    assert!(error.contains("`network.nat`") && error.contains("a section"), "{error}");
    let error = refused("[network.nat]\nstun = 'x'");
    assert!(error.contains("network.nat.stun") && error.contains("stun_servers"), "{error}");
    assert!(refused("[node").contains("TOML"));
}

#[test]
fn error_for_an_unknown_key_does_not_show_its_value() {
    let error = refused("[[network.nat.turn_servers]]\npassword = 'hunter2'");
    assert!(error.contains("network.nat.turn_servers[0].password"), "{error}");
    assert!(error.contains("credential_file") && !error.contains("hunter2"), "{error}");
}

#[test]
fn wrong_shapes_are_refused_with_the_right_one() {
    let addresses = vec!["'/dns/a/udp/1/quic'"; 65].join(", ");
    let too_many = format!("[network]\nbootstrap_peers = [{addresses}]");
    for (text, key, fix) in [
        ("node = ['a']", "`node`", "a section"),
        ("[[metrics]]\nport = 1", "`metrics`", "single brackets"),
        (
            "[network.nat.turn_servers]",
            "`network.nat.turn_servers`",
            "[[network.nat.turn_servers]]",
        ),
        ("[node]\nid = 2026-01-01", "`node.id`", "double quotes"),
        (too_many.as_str(), "`network.bootstrap_peers`", "at most 64"),
    ] {
        let error = refused(text);
        assert!(error.contains(key) && error.contains(fix), "{text}: {error}");
    }
}

#[test]
fn protocol_4_accepts_the_default_threshold_and_that_of_its_own_quorum() {
    let six = Quorum::of_protocol(6, FaultModel::Byzantine, 4);
    for (threshold, is_accepted) in [("0.67", true), ("0.66", true), ("0.9", false)] {
        let config = parse(&format!("[consensus]\nquorum_threshold = {threshold}")).unwrap();
        let checked = config.check_quorum(six, FaultModel::Byzantine);
        assert_eq!(checked.is_ok(), is_accepted, "{threshold}");
    }
}

#[test]
fn the_threshold_must_give_the_quorum_of_the_genesis() {
    let config = parse("").unwrap();
    for n in (1..=31).filter(|n| *n != 2) {
        config
            .check_quorum(Quorum::new(n, FaultModel::Byzantine), FaultModel::Byzantine)
            .unwrap_or_else(|e| panic!("{n}: {e}"));
    }
    let majority = parse("[consensus]\nquorum_threshold = 0.51").unwrap();
    let error = majority
        .check_quorum(Quorum::new(7, FaultModel::Byzantine), FaultModel::Byzantine)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("consensus.quorum_threshold = 0.51") && error.contains("quorum is 5"),
        "{error}"
    );
    majority.check_quorum(Quorum::new(3, FaultModel::Crash), FaultModel::Crash).unwrap();
    // The value that the message proposes is right.
    for n in (1..=31).filter(|n| *n != 2) {
        let quorum = Quorum::new(n, FaultModel::Byzantine);
        for wrong in ["0.501", "1.0"] {
            let config = parse(&format!("[consensus]\nquorum_threshold = {wrong}")).unwrap();
            if let Err(error) = config.check_quorum(quorum, FaultModel::Byzantine) {
                let told = error.to_string();
                let told = told.rsplit("write ").next().unwrap();
                let config = parse(&format!(
                    "[consensus]\nquorum_threshold = {}",
                    if told == "1" { "1.0" } else { told }
                ))
                .unwrap();
                config
                    .check_quorum(quorum, FaultModel::Byzantine)
                    .unwrap_or_else(|e| panic!("{n}: told {told}: {e}"));
            }
        }
    }
}

const KEYS: &[(&str, &str)] = &[
    ("node", "id"),
    ("node", "data_dir"),
    ("node", "log_level"),
    ("consensus", "algorithm"),
    ("consensus", "quorum_threshold"),
    ("consensus", "finality_timeout_ms"),
    ("consensus", "max_pending_vertices"),
    ("consensus", "max_decisions_per_second"),
    ("network", "listen_addr"),
    ("network", "quic_port"),
    ("network", "bootstrap_peers"),
    ("network.nat", "external_address"),
    ("network.nat", "stun_servers"),
    ("network.nat", "turn_servers"),
    ("storage", "backend"),
    ("storage", "path"),
    ("storage", "cache_size_mb"),
    ("storage", "write_buffer_mb"),
    ("crypto", "signature_algorithm"),
    ("crypto", "hash_algorithm"),
    ("crypto", "key_path"),
    ("metrics", "enabled"),
    ("metrics", "port"),
    ("metrics", "endpoint"),
];

fn values() -> impl Strategy<Value = String> {
    prop_oneof![
        any::<i64>().prop_map(|n| n.to_string()),
        (-2.0..2.0_f64).prop_map(|n| format!("{n:?}")),
        any::<bool>().prop_map(|b| b.to_string()),
        "[ -~]{0,40}".prop_map(|t| format!("{:?}", t.replace('\\', "/"))),
        Just("[]".to_owned()),
        Just("{ a = 1 }".to_owned()),
        Just("2026-01-01".to_owned()),
    ]
}

proptest! {
    #[test]
    fn any_value_of_any_key_is_taken_or_refused_by_that_keys_name(
        index in 0..KEYS.len(),
        value in values(),
    ) {
        let (section, key) = KEYS[index];
        if let Err(error) = Config::parse(&format!("[{section}]\n{key} = {value}"), None)
            && !matches!(&error, ConfigError::Missing { .. } | ConfigError::Syntax(_))
        {
            let known = ["crypto.key_path", "metrics.port"];
            let told = error.to_string();
            let own = told.contains(&format!("{section}.{key}"));
            prop_assert!(own || known.iter().any(|key| told.contains(key)), "{}", told);
        }
    }

    #[test]
    fn no_text_makes_it_panic(
        text in "(\\[[a-z]{0,9}\\]\n|[a-z_]{0,9} = [ -~]{0,20}\n|\\PC{0,20}){0,8}",
    ) {
        if let Ok(config) = parse(&text) {
            prop_assert_eq!(config.node.id, "prod-0");
        }
    }

    #[test]
    fn numbers_in_range_arrive_unchanged(
        finality in 50_u64..=60_000,
        pending in 32_u64..=1_000_000,
        quic in 1_u16..,
        cache in 8_u64..=1_048_576,
        threshold in 0.51..=1.0_f64,
    ) {
        let text = format!(
            "[consensus]\nfinality_timeout_ms = {finality}\n\
             max_pending_vertices = {pending}\nquorum_threshold = {threshold:?}\n\
             [network]\nquic_port = {quic}\n[storage]\ncache_size_mb = {cache}"
        );
        let config = parse(&text).unwrap();
        prop_assert_eq!(config.consensus.finality_timeout_ms, finality);
        prop_assert_eq!(config.consensus.max_pending_vertices, pending);
        prop_assert_eq!(config.consensus.quorum_threshold, threshold);
        prop_assert_eq!(config.network.quic_port, quic);
        prop_assert_eq!(config.storage.cache_size_mb, cache);
    }
}
