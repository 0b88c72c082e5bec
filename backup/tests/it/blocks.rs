//! The history reader fetches single blocks, and returns what it would after a whole replay.

use crate::{
    chain::Chain,
    erasure::order,
    reader::{Served, chain_of, encrypted, summaries},
};
use aws_lc_rs::aead::{AES_256_GCM, Aad, RandomizedNonceKey};
use cretoai_backup::reader::summarize;
use cretoai_bucket::{
    commands::{delete::delete_backup, verify::mark_verified},
    format::{
        key::BackupKey,
        manifest::{Manifest, Object},
    },
    repository::Repository,
};
use cretoai_entry::{Counts, Metadata};
use cretoai_erasure::Verb;
use cretoai_types::{Hash, Payload};
use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
use serde_json::{Value, json};
use std::sync::Arc;

/// Events of this size hardly compress, and about 60 of them fill a block.
fn event(number: u64) -> String {
    let noise =
        (0..64).map(|part| Hash::of_bytes(format!("{number} {part}").as_bytes()).to_string());
    let user = if number % 97 == 50 { "rare".into() } else { format!("user{}", number % 3) };
    let (ip, noise) = (format!("10.0.{}.{}", number / 9, number % 9), noise.collect::<String>());
    json!({ "user": user, "action": "get", "ip": ip, "id": format!("e{number}x"), "noise": noise })
        .to_string()
}

fn payload(number: u64, data: Vec<u8>) -> Payload {
    let key = u128::from(number).to_le_bytes();
    Payload { key, valid_until_ms: 0, topic: "audit".parse().ok(), data }
}

/// Three objects of 14 records. Their fifth record has several blocks, and their last an event in
/// parts. Only the last object has a certificate.
fn trail() -> Chain {
    let (mut chain, mut numbers, metadata) = (Chain::raised(), 0.., Metadata::default());
    chain.object_records = 14;
    let mut vertex = |events: usize| -> Vec<Payload> {
        let inline = |number| payload(number, metadata.inline(event(number).as_bytes()).unwrap());
        numbers.by_ref().take(events).map(inline).collect()
    };
    for object in 0..3 {
        for record in 0..13 {
            let sizes: &[usize] = if record == 4 { &[50, 50, 0, 50, 40] } else { &[3, 9] };
            chain.add_record(sizes.iter().map(|events| vertex(*events)).collect());
        }
        let large =
            json!({ "user": "large", "id": object, "pad": "x".repeat(160_000) }).to_string();
        let mut payloads: Vec<_> =
            metadata.parts(large.as_bytes()).map(|part| payload(object, part)).collect();
        let entry = metadata.in_parts(large.as_bytes(), &Payload::ids(&payloads, chain.id));
        payloads.push(payload(object, entry));
        chain.add_record(vec![payloads]);
    }
    chain.certify();
    chain
}

struct Archived {
    chain: Chain,
    store: Arc<InMemory>,
    repository: Repository,
    manifest: Manifest,
    id: String,
}

impl Archived {
    async fn new(chain: Chain) -> Self {
        let store = Arc::default();
        let repository = encrypted(&store, &chain);
        let id = chain.verified_backup(&repository, "prod").await;
        summarize(&repository).await.unwrap();
        Self {
            manifest: repository.backups().manifest(&id).await.unwrap(),
            chain,
            store,
            repository,
            id,
        }
    }

    fn object(&self, position: usize) -> (Object, Path) {
        let object = self.manifest.segments[position].object;
        (object, format!("{}/objects/{}", self.chain.id, object.name()).into())
    }

    async fn stored(&self, position: usize) -> Vec<u8> {
        self.store.get(&self.object(position).1).await.unwrap().bytes().await.unwrap().into()
    }

    async fn overwrite(&self, position: usize, bytes: Vec<u8>) {
        self.store.put(&self.object(position).1, bytes.into()).await.unwrap();
    }

    /// Writes an object as release 0.8 does, in a compressed frame. Returns its size.
    async fn compress(&self, position: usize) -> u64 {
        let object = self.object(position).0;
        let content = self.repository.blobs().get(&object).await.unwrap();
        let mut sealed = vec![0; zstd_safe::compress_bound(content.len())];
        let length = zstd_safe::compress(sealed.as_mut_slice(), &content, 3).unwrap();
        sealed.truncate(length);
        let key = blake3::derive_key("cretoai.io 2026 the objects of a backup", &[0x77; 32]);
        let key = RandomizedNonceKey::new(&AES_256_GCM, &key).unwrap();
        let nonce = key.seal_in_place_append_tag(Aad::from(object.hash.0), &mut sealed).unwrap();
        sealed.extend(nonce.as_ref());
        self.overwrite(position, sealed.clone()).await;
        sealed.len() as u64
    }
}

/// Follows the pages of a question. Returns its entries, or the sum of its counts.
async fn ask(reader: &Served, path: &str) -> Value {
    let (mut entries, mut counts, mut cursor) = (Vec::new(), Counts::default(), String::new());
    loop {
        let page: Value = reader.get(&format!("{path}&from=1{cursor}")).await.json().expect(path);
        match page["entries"].as_array() {
            Some(own) => entries.extend(own.iter().cloned()),
            None => counts.add(serde_json::from_value(page.clone()).unwrap()),
        }
        let Some(next) = page["next"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    counts.keep_top(usize::MAX);
    counts.groups.iter_mut().for_each(|groups| groups.keep_top(usize::MAX));
    json!({ "found": entries.len() as u64 + counts.total, "entries": entries, "counts": counts })
}

const QUESTIONS: [(&str, u64); 11] = [
    ("entries?actor=rare", 10),
    ("entries?q=actor:rare&order=desc&limit=3", 10),
    ("entries?q=e150x+OR+id:e237x+OR+address:10.0.100.1", 3),
    ("entries?actor=user1&limit=100&order=desc", 331),
    ("entries?contains=99x&order=desc", 10),
    ("entries?q=actor:large+AND+id:1", 1),
    ("entries?q=actor:nobody+OR+absent", 0),
    ("counts?groupBy=actor&groupBy=action&by=actor", 1_005),
    ("counts?q=noise:*&groupBy=subject", 1_002),
    ("counts?q=pad:*&groupBy=id", 3),
    ("counts?groupBy=topic&since=1970-01-01T00:00:01.020Z", 432),
];

#[tokio::test]
async fn blocks_and_whole_objects_give_equal_results() {
    let (ranged, mut earlier) = (Archived::new(trail()).await, Archived::new(trail()).await);
    for position in 0..3 {
        earlier.manifest.segments[position].object.stored = earlier.compress(position).await;
    }
    let republished = earlier.repository.manifests().publish(&earlier.manifest).await.unwrap();
    mark_verified(&earlier.repository, &republished).await.unwrap();
    delete_backup(&earlier.repository, &earlier.id).await.unwrap();
    let unencrypted = crate::in_memory(&ranged.chain);
    ranged.chain.verified_backup(&unencrypted, "prod").await;
    summarize(&unencrypted).await.unwrap();
    let whole = [Served::start(&unencrypted).await, Served::start(&earlier.repository).await];
    for (path, found) in QUESTIONS {
        let reader = Served::start(&ranged.repository).await;
        let result = ask(&reader, path).await;
        assert_eq!((&result["found"], reader.downloads().await), (&json!(found), 0), "{path}");
        for other in &whole {
            assert!(ask(other, path).await == result, "{path}");
        }
    }
    for reader in whole {
        assert!(reader.downloads().await >= 3);
    }
}

#[tokio::test]
async fn match_costs_its_block_but_a_receipt_and_an_extract_replay_the_object() {
    let archived = Archived::new(trail()).await;
    let reader = Served::start(&archived.repository).await;
    let before = reader.metric("creto_history_read_bytes_total").await;
    let [entry] = &reader.search("q=actor:rare&from=6&to=14").await[..] else {
        panic!("one match")
    };
    let read = reader.metric("creto_history_read_bytes_total").await - before;
    let stored = archived.object(0).0.stored as usize;
    assert!(2 * read < stored, "{read} of {stored} bytes");
    assert_eq!(reader.get(&format!("entries/{}", entry.id)).await.body, event(244));
    assert_eq!(reader.downloads().await, 0);
    reader.verify_receipt(entry, &archived.chain).await;
    assert!(reader.downloads().await > 0);
    let reader = Served::start(&archived.repository).await;
    reader.get("extracts/audit").await.success().unwrap();
    assert!(reader.downloads().await > 0);
}

#[tokio::test]
async fn object_that_is_written_again_gives_the_same_results() {
    let archived = Archived::new(trail()).await;
    let question = async |repository: &Repository| {
        let reader = Served::start(repository).await;
        (ask(&reader, QUESTIONS[0].0).await, reader.downloads().await)
    };
    let (expected, _) = question(&archived.repository).await;

    // A repair gives the object another nonce.
    let (object, path) = archived.object(2);
    let (content, before) =
        (archived.repository.blobs().get(&object).await.unwrap(), archived.stored(2).await);
    archived.store.delete(&path).await.unwrap();
    archived.repository.blobs().write(content).await.unwrap();
    assert!(archived.stored(2).await != before);
    assert!(question(&archived.repository).await == (expected.clone(), 0));

    // A repair by release 0.8 gives it another frame, of which the manifest knows nothing.
    archived.compress(2).await;
    assert!(question(&archived.repository).await == (expected.clone(), 1));

    let [old, new] = ["7", "8"].map(|digit| BackupKey::read(&digit.repeat(64)).unwrap());
    let rotated =
        Repository::new(archived.store.clone(), "bucket", "", archived.chain.id, Some(new));
    let rotated = rotated.with_old_keys(vec![old]);
    archived.chain.verified_backup(&rotated, "prod").await;
    summarize(&rotated).await.unwrap();
    assert!(question(&rotated).await == (expected, 0));
}

#[tokio::test]
async fn hidden_entry_stays_hidden_in_its_block_with_a_stale_and_a_rebuilt_summary() {
    let Archived { mut chain, repository, .. } = Archived::new(trail()).await;
    let entry = Served::start(&repository).await.search("q=e48x&from=1").await.remove(0);
    order(chain.raise(), Verb::Hide, entry.sequence).verified_backup(&repository, "prod").await;
    for _ in 0..2 {
        let reader = Served::start(&repository).await;
        for (path, found) in [
            ("entries?q=e48x", 0),
            ("entries?q=e48x+OR+e49x", 1),
            ("entries?contains=e48x", 0),
            ("counts?q=address:10.0.5.3&groupBy=id", 0),
            ("counts?groupBy=actor&topic=audit", 1_004),
        ] {
            assert_eq!(ask(&reader, path).await["found"], found, "{path}");
        }
        assert_eq!(reader.code(&format!("entries/{}", entry.id)).await, "erased");
        summarize(&repository).await.unwrap();
    }
}

#[tokio::test]
async fn altered_block_fails_its_search_and_no_other() {
    for is_swapped in [false, true] {
        let archived = Archived::new(trail()).await;
        let (mut bytes, other) = (archived.stored(2).await, archived.stored(1).await);
        let length = if is_swapped { 50_000 } else { 1 };
        // Blocks of another object are intact in themselves, and only their hashes differ.
        (2_000..2_000 + length)
            .for_each(|at| bytes[at] = if is_swapped { other[at] } else { !bytes[at] });
        archived.overwrite(2, bytes).await;
        let reader = Served::start(&archived.repository).await;
        assert_eq!(reader.sequences("q=actor:rare&from=34").await, [35]);
        assert_eq!(reader.code("entries?q=e670x&from=1").await, "history_damaged");
    }
}

#[tokio::test]
async fn block_of_other_content_is_refused_although_it_is_well_formed() {
    // Both chains have objects of one size, whose only block has valid checksums.
    let archive = async |text: &[u8]| {
        let mut chain = chain_of(0);
        chain.append(1, text);
        Archived::new(chain).await
    };
    let own = archive(b"user=ada").await;
    for name in b'a'..=b'z' {
        let other = archive(&[b"user=ev", &[name][..]].concat()).await;
        if other.object(0).0.stored == own.object(0).0.stored {
            own.overwrite(0, other.stored(0).await).await;
            let reader = Served::start(&own.repository).await;
            return assert_eq!(reader.code("entries?from=1").await, "history_damaged");
        }
    }
    panic!("no object has the same size");
}

#[tokio::test]
async fn summary_vouches_only_for_blocks_that_lead_to_a_certificate() {
    let archived = Archived::new(trail()).await;
    for path in summaries(&archived.store, &archived.chain).await {
        archived.store.delete(&path).await.unwrap();
    }
    archived.store.delete(&archived.object(2).1).await.unwrap();
    assert_eq!(summarize(&archived.repository).await.unwrap(), 2);
    let reader = Served::start(&archived.repository).await;
    assert_eq!(reader.code("entries?q=e150x&from=1&to=14").await, "history_missing");
}

#[tokio::test]
async fn merged_filter_rules_out_actors_addresses_and_words_without_any_summary() {
    let mut chain = chain_of(0);
    for number in 1..=17 {
        let ip = if number == 3 { "2001:db8::3".into() } else { format!("10.{number}.{number}.1") };
        let event = json!({ "user": format!("user{number}"), "action": "get", "ip": ip, "key": format!("k{number}") });
        chain.append(1, event.to_string().as_bytes());
    }
    let archived = Archived::new(chain).await;
    // The reader downloads the object of each summary that it needs and does not find.
    for path in summaries(&archived.store, &archived.chain).await {
        archived.store.delete(&path).await.unwrap();
    }
    for (query, found) in [
        ("q=actor:nobody", 0),
        ("q=actor:(user2+OR+user9)", 2),
        ("q=action:delete+OR+result:denied", 0),
        ("q=address:10.5.6.1", 0),
        ("address=10.5.5.1", 1),
        ("q=address:%222001:db8:0::3%22", 1),
        ("q=key:k99+OR+absent", 0),
        ("q=k7+AND+NOT+k8", 1),
        ("actor=user4&profile=%7B%22name%22:%22p%22,%22zone%22:%22UTC%22%7D", 1),
    ] {
        let reader = Served::start(&archived.repository).await;
        let result = ask(&reader, &format!("counts?{query}&to=16")).await;
        assert_eq!((&result["found"], reader.downloads().await), (&json!(found), found), "{query}");
    }
}
