//! A bucket in memory. An intact object contains its own name, such as `3-5_a` for records 3 to 5.
//! Record N has the time 10 N, and those of a name with `fork` belong to another history.
#![allow(clippy::unwrap_used, clippy::panic)]

use crate::{Reason::*, Verdict::*, *};
use async_trait::async_trait;
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

const DAY: u64 = 86_400_000;
const DELAY: u64 = DAY;
const A: &str = "objects/1-4_a";
const B: &str = "objects/1-4_b";

#[derive(Default)]
struct State {
    objects: BTreeMap<String, (Bytes, u64)>,
    now_ms: u64,
    /// The error of the program's clock.
    skew_ms: i64,
    requests: Vec<String>,
    /// The start of the requests that fail.
    failing: Option<&'static str>,
    /// The start of the next request whose bytes are damaged.
    garbled: Option<&'static str>,
    /// Whether the next read misses an object, as if another program wrote it just afterwards.
    misses: bool,
    /// An object that another program deletes during the next write.
    vanishing: Option<&'static str>,
    /// The delay of the program, if it is not [`DELAY`].
    delay_ms: Option<u64>,
    empty_now: Option<EmptyNow>,
    settings: Settings,
    expiry: Expiry,
    inherited_expiry: Expiry,
    verified: Vec<Records>,
}

#[derive(Default)]
struct Memory(Mutex<State>);

fn run<T>(work: impl Future<Output = T>) -> T {
    match std::pin::pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("no request waits"),
    }
}

fn content(key: &str) -> Bytes {
    key.split_once('/').unwrap().1.to_owned().into()
}

fn range(bytes: &[u8]) -> Option<Records> {
    let mut numbers = str::from_utf8(bytes).ok()?.split(['-', '_']);
    Some(numbers.next()?.parse().ok()?..=numbers.next()?.parse().ok()?)
}

/// The verdict on an object with the records of [`A`].
const fn kept(reason: Reason) -> Verdict {
    Kept(reason, Some(1..=4))
}

const fn age(days: u64) -> Settings {
    Settings { max_age_days: Some(days), expires_ancestors: false, has_hold: false }
}

impl Memory {
    fn with(keys: &[&str]) -> Self {
        let store = Self::default();
        for key in keys {
            run(store.put(key, content(key))).unwrap();
        }
        store
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn request(&self, request: String, bytes: Bytes) -> Result<Bytes, ()> {
        let mut state = self.state();
        assert!(state.requests.len() < 1000, "an endless loop");
        state.requests.push(request.clone());
        if state.failing.is_some_and(|start| request.starts_with(start)) {
            return Err(());
        }
        Ok(state
            .garbled
            .take_if(|start| request.starts_with(*start))
            .map_or(bytes, |_| "noise".into()))
    }

    fn count(&self, start: &str) -> usize {
        self.state().requests.iter().filter(|request| request.starts_with(start)).count()
    }

    fn keys(&self, start: &str) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.starts_with(start)).cloned().collect()
    }

    fn damage(&self, key: &str) {
        self.state().objects.get_mut(key).unwrap().0 = "damage".into();
    }

    /// Removes an object, lets the delay pass, and returns its entry.
    fn due_entry(&self, key: &str) -> String {
        run(remove(self, key)).unwrap();
        self.state().now_ms += DELAY;
        self.keys(TRASH).into_iter().rfind(|entry| original(entry).unwrap() == key).unwrap()
    }

    fn purge(&self, key: &str) -> Verdict {
        let settings = self.state().settings;
        let verdict = run(run(Purge::begin(self, settings)).unwrap().delete(key)).unwrap();
        assert_eq!(self.keys(key).is_empty(), verdict == Deleted);
        verdict
    }

    fn discard(&self, key: &str, consent: &Consent) -> Result<Verdict, Error<()>> {
        let has_hold = self.state().settings.has_hold;
        let before = self.keys(key).len();
        let verdict = run(discard(self, key, consent, has_hold));
        assert_eq!(before - self.keys(key).len(), usize::from(verdict == Ok(Deleted)));
        verdict
    }
}

#[async_trait]
impl Store for Memory {
    type Error = ();

    async fn list(&self, directory: &str) -> Result<Vec<Listed>, ()> {
        self.request(format!("LIST {directory}"), Bytes::new())?;
        let listed = |key| Listed { written_ms: self.state().objects[&key].1, key };
        Ok(self.keys(directory).into_iter().map(listed).collect())
    }

    async fn read(&self, key: &str) -> Result<Read<()>, ()> {
        let misses = std::mem::take(&mut self.state().misses);
        let Some((bytes, _)) = self.state().objects.get(key).filter(|_| !misses).cloned() else {
            return Ok(Read::Missing);
        };
        Ok(self.request(format!("GET {key}"), bytes).map_or(Read::Unreadable(()), Read::Found))
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, ()> {
        let exists = self.state().objects.contains_key(key);
        if exists { Ok(false) } else { self.put(key, bytes).await.and(Ok(true)) }
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), ()> {
        let object = (self.request(format!("PUT {key}"), bytes)?, self.state().now_ms);
        let mut state = self.state();
        state.objects.insert(key.to_owned(), object);
        if let Some(key) = state.vanishing.take() {
            state.objects.remove(key);
        }
        Ok(())
    }

    async fn delete(&self, key: &str) -> Result<(), ()> {
        self.request(format!("DELETE {key}"), Bytes::new())?;
        self.state().objects.remove(key);
        Ok(())
    }

    async fn integrity(&self, key: &str, bytes: &Bytes) -> Integrity {
        match key {
            _ if key.ends_with("locked") => Integrity::Unknown,
            _ if content(key) == bytes => Integrity::Intact,
            _ => Integrity::Damaged,
        }
    }

    fn now_ms(&self) -> u64 {
        let state = self.state();
        state.now_ms.saturating_add_signed(state.skew_ms)
    }

    fn nonce(&self) -> u64 {
        self.count("") as u64
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.state().delay_ms.unwrap_or(DELAY))
    }

    fn empty_now(&self) -> Option<EmptyNow> {
        self.state().empty_now
    }
}

#[async_trait]
impl Decoder for Memory {
    async fn facts(&self, key: &str, bytes: &Bytes) -> Result<Option<Vec<Fact>>, ()> {
        let record = |sequence: u64| {
            let digest = sequence as u8 + if key.contains("fork") { 100 } else { 0 };
            Fact {
                subject: Subject::Record([digest; 32]),
                records: sequence..=sequence,
                time_ms: Some(10 * sequence),
            }
        };
        Ok(range(bytes).filter(|_| !key.contains("locked")).map(|records| match key {
            _ if key.contains("backups") => {
                vec![Fact { subject: Subject::Manifest, records, time_ms: Some(0) }]
            }
            _ if key.contains("tails") => {
                vec![Fact { subject: Subject::Tail([0; 32]), records, time_ms: Some(40) }]
            }
            _ if key.contains("replicas") => {
                vec![Fact { subject: Subject::Checkpoint, records, time_ms: None }]
            }
            _ => records.map(record).collect(),
        }))
    }

    async fn records(&self, key: &str) -> Result<(Bytes, Option<Records>), ()> {
        let Read::Found(bytes) = self.read(key).await? else { return Err(()) };
        Ok((bytes.clone(), range(&bytes)))
    }

    async fn expiry(&self) -> Result<Expiry, ()> {
        Ok(self.state().expiry)
    }

    fn inherited_expiry(&self) -> Expiry {
        self.state().inherited_expiry
    }

    /// It also suggests what must not count.
    async fn suggest(&self, _: Subject, sequence: u64) -> Result<Vec<String>, ()> {
        let mut keys = self.keys("");
        keys.retain(|key| range(&content(key)).is_none_or(|records| records.contains(&sequence)));
        Ok(keys)
    }

    async fn verified(&self) -> Result<Vec<Records>, ()> {
        Ok(self.state().verified.clone())
    }
}

#[test]
fn removed_object_returns_and_leaves_an_entry_for_each_removal() {
    for directory in
        ["objects", "replicas", "pages", "backups", "catalog", "tails", "cutoffs", "continuous"]
    {
        let key = format!("{directory}/1-4.key");
        let store = Memory::with(&[&key]);
        for count in 1..=2 {
            let entry = store.due_entry(&key);
            assert!(store.keys(directory).is_empty());
            assert_eq!(run(remove(&store, &key)), Ok(()));
            assert_eq!([(); 2].map(|()| run(take_back(&store, &entry))), [Ok(true), Ok(false)]);
            assert_eq!((store.keys(TRASH).len(), store.keys(directory).len()), (count, 1));
        }
    }
}

#[test]
fn decisions_and_orders_are_not_removed_and_marks_need_no_trash() {
    for directory in
        ["erasures", "losses", "clients", "held", "inventory", "identity", "trash", "read"]
    {
        let key = format!("{directory}/x");
        assert_eq!(run(remove(&Memory::with(&[&key]), &key)), Err(Error::Refused));
    }
    let store = Memory::with(&["unreadable/x", "held/x", "objects/probe-1"]);
    run(remove(&store, "objects/probe-1")).unwrap();
    run(remove(&store, "unreadable/x")).unwrap();
    run(release_hold(&store, "x")).unwrap();
    assert!(store.keys("").is_empty());
}

#[test]
fn original_stays_unless_its_copy_is_whole() {
    for (failing, garbled, error) in [
        (Some("GET objects"), None, Error::NotCopied(())),
        (Some("PUT trash"), None, Error::NotCopied(())),
        (Some("GET trash"), None, Error::BadCopy),
        (Some("DELETE"), None, Error::Store(())),
        (None, Some("GET objects"), Error::Damaged),
        (None, Some("PUT trash"), Error::BadCopy),
    ] {
        let store = Memory::with(&[A]);
        store.state().failing = failing;
        store.state().garbled = garbled;
        assert_eq!((run(remove(&store, A)), store.keys("")), (Err(error), vec![A.to_owned()]));
    }
}

#[test]
fn failed_delete_leaves_its_entry_and_a_probe() {
    let store = Memory::with(&[A]);
    store.state().failing = Some("DELETE objects");
    assert_eq!(run(remove(&store, A)), Err(Error::Store(())));
    assert_eq!([store.keys(TRASH).len(), store.keys("probes/refused-objects").len()], [1, 1]);
}

#[test]
fn write_replaces_only_a_bad_object_and_only_with_intact_bytes() {
    for key in [A, "continuous/1-4_a", "erasures/1-4_a"] {
        let store = Memory::default();
        assert_eq!(run(write(&store, key, content(key))), Ok(Written::Stored));
        for (misses, garbled) in [(false, None), (true, None), (false, Some("GET"))] {
            store.state().misses = misses;
            store.state().garbled = garbled;
            assert_eq!(run(write(&store, key, content(key))), Ok(Written::Kept(5)));
        }
        store.damage(key);
        assert_eq!(run(write(&store, key, "other".into())), Err(Error::Refused));
        assert_eq!(store.count("PUT"), 1);
        assert_eq!(run(write(&store, key, content(key))), Ok(Written::Stored));
        assert_eq!(store.state().objects[key].0, content(key));
    }
    let store = Memory::with(&["objects/locked", "held/x"]);
    let results = ["objects/locked", "held/x", "trash/x", "read/1-9"]
        .map(|key| run(write(&store, key, "other".into())));
    assert_eq!(
        results,
        [Ok(Written::Kept(6)), Ok(Written::Stored), Err(Error::Refused), Err(Error::Refused)]
    );
}

#[test]
fn entry_goes_only_if_each_record_is_read_in_an_object_outside_the_trash() {
    for (key, others, verdict) in [
        (A, &[B][..], Deleted),
        (A, &["objects/1-2", "objects/3-9"], Deleted),
        (A, &["objects/1-4_0fork", B], Deleted),
        (A, &["objects/1-2", "objects/4-9"], kept(LastCopy)),
        (A, &["objects/1-3"], kept(LastCopy)),
        (A, &["objects/1-4_fork"], kept(Fork)),
        ("tails/1-4", &[B], kept(LastCopy)),
        (A, &["continuous/1-4", "trash/1-4", "summaries/1-4", "backups/1-4"], kept(LastCopy)),
        ("backups/2-6", &["backups/1-3", "backups/4-6"], Deleted),
        ("backups/2-6", &["backups/1-3", "backups/5-6"], Kept(LastCopy, None)),
        ("backups/2-6", &["backups/1-5"], Kept(LastCopy, None)),
    ] {
        let store = Memory::with(&[&[key], others].concat());
        assert_eq!(store.purge(&store.due_entry(key)), verdict, "{others:?}");
        assert!(store.count(&format!("GET {B}")) <= 1);
    }
    let store = Memory::with(&[A, B]);
    store.damage(B);
    assert_eq!(store.purge(&store.due_entry(A)), kept(LastCopy));
}

#[test]
fn object_whose_delete_may_be_under_way_is_no_copy() {
    let store = Memory::with(&[A, B, "continuous/2-3"]);
    let (older, newer) = (store.due_entry(B), store.due_entry(A));
    assert_eq!(run(Purge::begin(&store, Settings::default())).unwrap().due(), [&*older, &*newer]);
    assert_eq!([store.purge(&older), store.purge(&newer)], [kept(LastCopy), kept(LastCopy)]);
    run(take_back(&store, &newer)).unwrap();
    store.state().now_ms -= 1;
    let purge_all = || [&*older, &newer, "continuous/2-3", A].map(|key| store.purge(key));
    assert_eq!(purge_all(), [kept(LastCopy), NotDue, Kept(LastCopy, Some(2..=3)), NotDue]);
    store.state().now_ms += 1;
    assert_eq!(purge_all(), [Deleted, Deleted, Deleted, NotDue]);
}

#[test]
fn delay_must_have_passed_on_both_clocks() {
    for (now_ms, skew_ms, verdict) in
        [(DELAY - 1, 5000, NotDue), (DELAY + 4000, -4001, NotDue), (DELAY, 0, Deleted)]
    {
        let store = Memory::with(&[A, B]);
        let entry = store.due_entry(A);
        store.state().now_ms = now_ms;
        store.state().skew_ms = skew_ms;
        assert_eq!(store.purge(&entry), verdict);
    }
}

#[test]
fn entry_stays_for_the_longest_of_both_delays_and_a_day() {
    for (given, own, now_ms, verdict) in [
        (30 * DAY, 7 * DAY, 30 * DAY - 1, NotDue),
        (30 * DAY, 7 * DAY, 30 * DAY, Deleted),
        (7 * DAY, 30 * DAY, 30 * DAY - 1, NotDue),
        (30 * DAY, 0, 30 * DAY - 1, NotDue),
        (0, 0, DAY - 1, NotDue),
        (7_000, 7_000, DAY - 1, NotDue),
        (7_000, 7_000, DAY, Deleted),
    ] {
        let store = Memory::with(&[A, B]);
        store.state().delay_ms = Some(given);
        let entry = store.due_entry(A);
        store.state().delay_ms = Some(own);
        store.state().now_ms = now_ms;
        assert_eq!(store.purge(&entry), verdict, "{given} and {own}");
    }
}

#[test]
fn order_to_empty_the_trash_skips_the_delay_and_stands_for_no_age() {
    for (keys, settings, verdict) in [
        (&[A, B][..], Settings::default(), Deleted),
        (&[A], Settings::default(), kept(NoAge)),
        (&[A], age(3), kept(WithinAge)),
        (&[A], Settings { has_hold: true, ..age(1) }, kept(Held)),
        (&[A], age(1), Deleted),
    ] {
        let store = Memory::with(keys);
        store.state().now_ms = 2 * DAY;
        run(remove(&store, A)).unwrap();
        store.state().expiry = Expiry { sequence: 4, before_ms: 41 };
        store.state().settings = settings;
        store.state().empty_now = Some(EmptyNow::from_command_line());

        assert_eq!(store.purge(&store.keys(TRASH)[0]), verdict, "{keys:?}, {settings:?}");
    }
}

#[test]
fn entry_of_release_0_7_has_the_delay_of_the_program() {
    let (store, entry) = (Memory::with(&[B]), "trash/objects.1-4_a.0000000000000001");
    run(store.put(entry, content(A))).unwrap();
    for (now_ms, verdict) in [(DELAY - 1, NotDue), (DELAY, Deleted)] {
        store.state().now_ms = now_ms;
        assert_eq!(store.purge(entry), verdict);
    }
}

#[test]
fn record_expires_only_within_both_limits_and_without_a_hold() {
    for (keys, sequence, before_ms, verdict) in [
        (&[A][..], 4, 41, Deleted),
        (&[A], 3, 41, kept(LastCopy)),
        (&[A], 4, 40, kept(WrongCutoff)),
        (&[A, "objects/4-9"], 3, 41, Deleted),
        (&[A, "held/x"], 4, 41, kept(Held)),
        (&[A, "held/x"], 3, 41, kept(LastCopy)),
        (&[A, B, "held/x"], 4, 41, Deleted),
        (&["replicas/1-4"], 4, 41, Kept(LastCopy, None)),
    ] {
        let store = Memory::with(keys);
        store.state().expiry = Expiry { sequence, before_ms };
        store.state().settings = age(0);
        assert_eq!(store.purge(&store.due_entry(keys[0])), verdict, "{keys:?}");
    }
}

#[test]
fn stored_cutoff_counts_only_as_far_as_the_present_settings_agree() {
    let with_ancestors = Settings { expires_ancestors: true, ..age(2) };
    for (settings, is_inherited, delay_ms, now_ms, verdict) in [
        (age(2), false, DELAY, 2 * DAY + 41, Deleted),
        (age(2), false, DELAY, 2 * DAY + 40, kept(WithinAge)),
        (age(u64::MAX), false, DELAY, 9 * DAY, kept(WithinAge)),
        (Settings::default(), false, DELAY, 9 * DAY, kept(NoAge)),
        (Settings { has_hold: true, ..age(2) }, false, DELAY, 9 * DAY, kept(Held)),
        (age(2), true, DELAY, 9 * DAY, kept(OfAncestor)),
        (with_ancestors, true, DELAY, 9 * DAY, Deleted),
        (with_ancestors, true, DELAY, DAY, kept(WithinAge)),
        // A delay of zero stands for no age.
        (Settings::default(), false, 0, DAY, kept(NoAge)),
    ] {
        let (store, cutoff) = (Memory::with(&[A]), Expiry { sequence: 4, before_ms: 41 });
        let entry = store.due_entry(A);
        let mut state = store.state();
        if is_inherited {
            state.inherited_expiry = cutoff
        } else {
            state.expiry = cutoff
        }
        (state.settings, state.delay_ms, state.now_ms) = (settings, Some(delay_ms), now_ms);
        drop(state);
        assert_eq!(store.purge(&entry), verdict, "{settings:?} at {now_ms}");
    }
}

#[test]
fn manifest_stays_until_the_settings_agree_with_the_whole_cutoff() {
    for (now_ms, verdict) in [(DAY + 40, Kept(WithinAge, None)), (DAY + 41, Deleted)] {
        let store = Memory::with(&["backups/1-4"]);
        let entry = store.due_entry("backups/1-4");
        store.state().expiry = Expiry { sequence: 4, before_ms: 41 };
        store.state().settings = age(1);
        store.state().now_ms = now_ms;
        assert_eq!(store.purge(&entry), verdict);
    }
}

#[test]
fn age_is_counted_on_the_earlier_clock_and_seeks_only_one_copy() {
    let store = Memory::with(&[A, "objects/2-4"]);
    let entry = store.due_entry(A);
    store.state().expiry = Expiry { sequence: 4, before_ms: 41 };
    store.state().settings = age(2);
    store.state().skew_ms = 9 * DAY.cast_signed();
    assert_eq!((store.purge(&entry), store.count("GET objects/2-4")), (kept(WithinAge), 0));
}

#[test]
fn damaged_entry_stays_until_its_original_is_intact() {
    let store = Memory::with(&[A, B]);
    let entry = store.due_entry(A);
    store.damage(&entry);
    assert_eq!(
        (run(take_back(&store, &entry)), store.purge(&entry)),
        (Ok(false), Kept(Damaged, None))
    );
    run(write(&store, A, content(A))).unwrap();
    assert_eq!(store.purge(&entry), Deleted);
}

#[test]
fn entry_stays_if_another_program_has_removed_its_damaged_original() {
    let key = "pages/1-4";
    let store = Memory::with(&[key]);
    store.damage(key);
    store.state().vanishing = Some(key);
    assert_eq!((run(remove(&store, key)), store.keys(TRASH).len()), (Ok(()), 1));
}

#[test]
fn late_delete_of_a_damaged_page_does_not_cost_its_repair() {
    let key = "pages/1-4";
    let store = Memory::with(&[key]);
    store.state().garbled = Some("GET pages");
    assert_eq!(run(remove(&store, key)), Err(Error::BadCopy));
    store.damage(key);
    store.state().failing = Some("DELETE pages");
    run(remove(&store, key)).unwrap_err();
    run(write(&store, key, content(key))).unwrap();
    store.state().objects.remove(key);
    assert!(store.keys(TRASH).iter().any(|entry| run(take_back(&store, entry)).unwrap()));
}

#[test]
fn only_an_entry_or_a_bad_object_can_be_discarded() {
    let (store, consent) = (Memory::with(&[A, B, "erasures/x"]), Consent::default());
    for key in [A, "erasures/x", "trash/absent"] {
        assert_eq!(store.discard(key, &consent), Err(Error::Refused));
    }
    assert_eq!(store.discard(&store.due_entry(A), &consent), Ok(Deleted));
    store.damage(B);
    assert_eq!(store.discard(B, &consent), Ok(Deleted));
}

#[test]
fn only_copy_is_discarded_only_if_all_its_records_are_named() {
    for (sequence, reason) in [(0, LastCopy), (4, NoAge)] {
        let store = Memory::with(&[A]);
        store.state().expiry = Expiry { sequence, before_ms: 41 };
        let entry = store.due_entry(A);
        let discard = |records| store.discard(&entry, &Consent { records, is_unchecked: true });
        for records in [None, Some(1..=3), Some(2..=4)] {
            assert_eq!(discard(records), Ok(kept(reason)));
        }
        assert_eq!(discard(Some(1..=4)), Ok(Deleted));
    }
}

#[test]
fn entry_without_its_key_is_discarded_only_unchecked() {
    let store = Memory::with(&["objects/1-4_locked"]);
    let entry = store.due_entry("objects/1-4_locked");
    for (is_unchecked, verdict) in [(false, Kept(Undecodable, None)), (true, Deleted)] {
        let consent = Consent { records: Some(1..=4), is_unchecked };
        assert_eq!(store.discard(&entry, &consent), Ok(verdict));
    }
}

#[test]
fn unreadable_entry_or_object_is_discarded_only_unchecked() {
    let store = Memory::with(&[A, "objects/5-6", "continuous/7-7"]);
    let entry = store.due_entry(A);
    store.state().failing = Some("GET");
    for key in [entry.as_str(), "objects/5-6", "continuous/7-7"] {
        for (is_unchecked, verdict) in [(false, Kept(Unreadable, None)), (true, Deleted)] {
            let consent = Consent { records: Some(1..=7), is_unchecked };
            assert_eq!(store.discard(key, &consent), Ok(verdict));
        }
    }
}

#[test]
fn hold_refuses_every_discard_but_that_of_another_backups_manifest() {
    let consent = Consent { records: Some(1..=4), is_unchecked: true };
    let store = Memory::with(&[A, B, "backups/kept", "backups/other", "held/kept"]);
    let entry = store.due_entry(A);
    for key in [B, "backups/kept", "backups/other"] {
        store.damage(key);
    }
    for key in [&entry, B, "backups/kept"] {
        assert_eq!(store.discard(key, &consent), Ok(Kept(Held, None)));
    }
    assert_eq!(store.discard("backups/other", &consent), Ok(Deleted));
    run(release_hold(&store, "kept")).unwrap();
    store.state().settings.has_hold = true;
    assert_eq!(store.discard(&entry, &consent), Ok(Kept(Held, None)));
}

#[test]
fn reader_confirms_only_what_it_has_read_and_reads_nothing_twice() {
    let store = Memory::with(&[A, "objects/2-3", "objects/5-6", "continuous/7-7", "objects/8-9"]);
    let (reader, unread) = (Reader::default(), |records| {
        run(Reader::default().first_unread(&store, records)).unwrap()
    });
    for key in [A, "objects/2-3"] {
        assert_eq!(run(reader.read(&store, key)), Ok(content(key)));
    }
    assert_eq!(run(reader.first_unread(&store, 1..=4)), Ok(None));
    assert_eq!(
        [1..=6, 8..=9, 1..=7, 1..=9, 8..=10].map(unread),
        [None, None, Some(7), Some(7), Some(10)]
    );
    assert_eq!(
        (store.count("GET objects"), store.keys("read")),
        (4, vec!["read/1-6".into(), "read/8-9".into()])
    );
    store.state().expiry.sequence = 7;
    assert_eq!(unread(1..=9), None);
}

#[test]
fn verified_backups_count_only_before_the_first_marker() {
    let store = Memory::default();
    for (end, unread) in [(4, None), (6, Some(5))] {
        store.state().verified.push(1..=end);
        assert_eq!(run(Reader::default().first_unread(&store, 1..=end)), Ok(unread));
    }
}

#[test]
fn either_kind_of_hold_keeps_expired_records_without_the_callers_word() {
    for marker in ["held/id", "annotated/owner.id"] {
        let store = Memory::with(&[A, marker]);
        let entry = store.due_entry(A);
        store.state().expiry = Expiry { sequence: 4, before_ms: 41 };
        store.state().settings = age(1);
        store.state().now_ms = 9 * DAY;
        assert_eq!(Vec::from_iter(run(crate::holds(&store)).unwrap()), ["id"]);
        assert_eq!(run(remove(&store, marker)), Err(Error::Refused));
        assert_eq!(store.purge(&entry), kept(Held), "{marker}");

        run(crate::release_hold(&store, "id")).unwrap();
        run(crate::release_annotated_hold(&store, "owner.id")).unwrap();
        assert_eq!(store.purge(&entry), Deleted, "{marker}");
    }
}

#[test]
fn key_in_no_known_directory_is_neither_removed_nor_overwritten() {
    for key in ["chain/objects/1-4", "object/1-4", "/1-4"] {
        let store = Memory::with(&[key]);
        assert_eq!(run(remove(&store, key)), Err(Error::UnknownDirectory));
        assert_eq!(run(write(&store, key, "other".into())), Err(Error::UnknownDirectory));
        assert_eq!(store.state().objects[key].0, content(key));
    }
}
