//! Turns the log events of a request into entries, submits them, and waits until they are final.
//!
//! A *payload* is the ledger's unit of storage: bytes, a *topic* (label), the end of its validity,
//! and a *key*. The key is no cryptographic key, but 16 bytes that tell equal payloads apart. The
//! payload's id is a hash of all four, and an id *executes* (is stored, and so is *final*) at most
//! once. An *entry* is a payload that wraps one event in an *envelope* of metadata. An event that
//! is too large for one payload is stored as *parts*, followed by an entry that lists them.
//!
//! `store` takes these steps:
//!
//! 1. It builds the entry of each event. An envelope names its request and the event's position in
//!    it, so equal events are separate entries.
//! 2. It collects payloads in a *window*, a group of bounded size, which bounds memory.
//! 3. It submits a full window, and waits until all of it has executed before it builds the next,
//!    which keeps their order. Each window has a timeout of 5 s, because one for the whole request
//!    would fail every large one.
//! 4. It records the ids of the executed payloads in the request's `WriteState`.
//!
//! A request can thus fail when some of its events are stored. There are two ways in which its
//! retry avoids storing them again:
//!
//! - A *named* request has the caller's `Idempotency-Key` and `Valid-Until`. Its request id and its
//!   keys follow from those, so a retry builds the same payload ids, at any server.
//! - Any other request has a random request id and random keys. The server keeps its `WriteState`
//!   (see `retries`) and passes that to `store` again with the retry, which skips what it lists.
//!
//! A named request is *expired* once its `Valid-Until` has passed. It can only be the retry of an
//! earlier attempt, so its payloads are built to learn their ids, and are not submitted.

use crate::{
    backend::{
        permit::{Permit, WINDOW_BYTES, WINDOW_PAYLOADS},
        submission::{TIMEOUT, not_final},
        traits::{Lookup, ReadBackend},
    },
    http::error::ApiError,
    write::{
        context::WriteApi,
        write_state::{Slot, WriteState},
    },
};
use axum::{body::Bytes, http::StatusCode};
use cretoai_client::Naming;
use cretoai_entry::Metadata;
use cretoai_intake::{Event, Rules};
use cretoai_search::{Fields, Mapping};
use cretoai_types::{Hash, Payload, TaggedHasher, Topic, encode};
use futures::future::try_join_all;
use std::{fmt::Write, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;

/// The validity of a payload whose caller chose none. It is short, because a retry has to wait
/// until the payloads of its first attempt execute or expire.
const VALIDITY_MS: u64 = 10_000;
/// The number of expired payloads that are looked up at a time.
const CONCURRENT_LOOKUPS: usize = 4;
/// The bytes of a hash that make up a request id.
const REQUEST_ID_BYTES: usize = 12;

/// Returns the ID of the server's chain, which every payload id also covers. The *chain* is the
/// ledger's current history, and a restore from a backup starts a new one.
pub(crate) fn chain_id(ledger: &dyn ReadBackend) -> Result<Hash, ApiError> {
    let chain_id: Option<Hash> = ledger.status().chain_id.and_then(|id| id.parse().ok());
    chain_id.ok_or_else(|| ApiError::internal("the chain id is missing"))
}

/// Returns the ids of expired payloads if an earlier attempt stored all of them. Fails with 503 if
/// one is still pending, and otherwise with 410.
async fn executed_earlier(
    ledger: &dyn ReadBackend,
    payloads: &[Payload],
    valid_until_ms: u64,
) -> Result<Vec<Hash>, ApiError> {
    let ids = Payload::ids(payloads, chain_id(ledger)?);
    for group in ids.chunks(CONCURRENT_LOOKUPS) {
        let lookups = group.iter().map(|id| ledger.lookup(*id, Some(valid_until_ms)));
        for located in try_join_all(lookups).await? {
            match located.found() {
                // It has executed, even if the admins have hidden it since.
                Some(lookup) if lookup.execution().is_some() => {}
                Some(Lookup::Pending) => return Err(not_final()),
                _ => {
                    let detail = "Valid-Until has passed, and not all events are known to be final";
                    return Err(ApiError::new(StatusCode::GONE, "expired", detail)
                        .field("Valid-Until")
                        .fix("send a later Valid-Until; some events may then be stored twice"));
                }
            }
        }
    }
    Ok(ids)
}

/// How the payloads of a request get their keys. The parser of the request chooses the mode.
///
/// The admins can hide an entry later, but its id stays readable. Whoever knows its key can then
/// confirm a guess of its content by computing the id. With `Random` and `Derived`, the keys of the
/// request's other payloads do not reveal that key.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    /// A new random key for each payload. This is the mode of every request that is not named.
    Random,
    /// The caller's key, which each payload then reveals. This is the default of a named request.
    Shared([u8; 16]),
    /// A hash of the caller's key and the payload's bytes. The caller's key itself is not stored. A
    /// named request selects this by the route `/batch`, or by a special prefix of its key.
    Derived([u8; 16]),
}

impl Keys {
    /// Returns the key of the payload with this envelope. An envelope names its position, so no two
    /// are equal. The derivation must never change, or a retry would get other ids.
    fn of(self, envelope: &[u8]) -> [u8; 16] {
        match self {
            Self::Random => rand::random(),
            Self::Shared(key) => key,
            Self::Derived(secret) => {
                let hash =
                    TaggedHasher::new("creto event key v1").with(&(secret, envelope)).finish();
                std::array::from_fn(|index| hash.0[index])
            }
        }
    }
}

/// The events of a request, and how they become payloads.
pub(crate) struct Entries {
    pub(crate) topic: Topic,
    /// What the events have in common, such as their sender. Its *subject* (what an event is about)
    /// is the default for events that name none.
    pub(crate) shared: Metadata,
    /// Set if the topic stores only digests. Each entry then holds a hash of its event with this
    /// salt, and not the event.
    pub(crate) salt: Option<Arc<[u8]>>,
    pub(crate) events: Vec<Event>,
    /// The key and the end of validity, if the caller sent `Valid-Until`. The key is the caller's
    /// only if `keys` is not `Random`.
    pub(crate) idempotency: Option<Naming>,
    pub(crate) keys: Keys,
    /// Whether the sender wants to know which events of an expired request are absent (not stored).
    /// [`store`] then returns their entries instead of looking them up.
    pub(crate) lists_absent: bool,
    /// How long the payloads may wait to share a round of consensus with others.
    pub(crate) linger: Duration,
}

/// Payloads that wait to be submitted together. One value serves all windows of a request, because
/// `flush` empties it.
struct Window<'a> {
    api: &'a WriteApi,
    /// The backend's admission of this request, through which each window is submitted.
    permit: &'a dyn Permit,
    /// The ids of the payloads that this attempt or an earlier one has stored.
    state: &'a mut WriteState,
    topic: &'a Topic,
    keys: Keys,
    linger: Duration,
    /// The end of the validity, if the caller chose it.
    valid_until_ms: Option<u64>,
    /// If present, it collects the payloads of an expired request, and none is submitted.
    expired: Option<Vec<Payload>>,
    /// The bytes of each collected payload, with the slot that says which entry or part it is.
    data: Vec<(Slot, Vec<u8>)>,
    /// The total size of those bytes.
    bytes: usize,
}

impl Window<'_> {
    /// Adds a payload unless an earlier attempt has stored it, and submits the window if that
    /// filled it.
    async fn push(&mut self, slot: Slot, data: Vec<u8>) -> Result<(), ApiError> {
        if self.state.id(slot).is_none() {
            self.bytes += data.len();
            self.data.push((slot, data));
        }
        if self.data.len() < WINDOW_PAYLOADS && self.bytes < WINDOW_BYTES {
            return Ok(());
        }
        self.flush().await
    }

    /// Submits the collected payloads, and waits until they have executed. Payloads whose validity
    /// has ended are only collected in `expired`, or looked up.
    async fn flush(&mut self) -> Result<(), ApiError> {
        if self.data.is_empty() {
            return Ok(());
        }
        let ledger = &*self.api.ledger;
        let now_ms = self.api.live.time_ms()?;
        let valid_until_ms = self.valid_until_ms.unwrap_or(now_ms + VALIDITY_MS);
        let topic = Some(self.topic.clone());
        let payload = |(slot, data): (Slot, Vec<u8>)| {
            (slot, Payload { key: self.keys.of(&data), valid_until_ms, topic: topic.clone(), data })
        };
        let (slots, payloads): (Vec<Slot>, Vec<Payload>) = self.data.drain(..).map(payload).unzip();
        self.bytes = 0;

        let ids = if let Some(expired) = &mut self.expired {
            let ids = Payload::ids(&payloads, chain_id(ledger)?);
            expired.extend(payloads);
            ids
        } else if valid_until_ms <= now_ms {
            // The request has expired, and its sender wants no list of absent events.
            executed_earlier(ledger, &payloads, valid_until_ms).await?
        } else {
            // Payloads must not expire while they linger, so they wait for at most a quarter of
            // their remaining validity.
            let linger = self.linger.min(Duration::from_millis((valid_until_ms - now_ms) / 4));
            let submission = self.permit.submit(payloads, linger);
            // The state gets the submission before the wait. If the wait fails or is cancelled, a
            // retry can thus still learn which of these payloads have executed.
            self.state.open(slots, submission.clone());
            submission.executed(TIMEOUT).await?;

            // All payloads have executed, so the backend has *settled* the submission, that is,
            // reported their ids. `unsettled` is called for its side effect: it moves those ids
            // into the state, and then returns `None`.
            let is_settled = self.state.unsettled().is_none();
            return if is_settled { Ok(()) } else { Err(not_final()) };
        };
        self.state.record(&slots, ids.into_iter().map(Some));
        Ok(())
    }

    /// Stores the parts of the large event at `position`, and returns its entry, which the caller
    /// has yet to store. The parts must execute first, because the entry lists their ids.
    async fn store_parts(
        &mut self,
        position: usize,
        metadata: &Metadata,
        data: Bytes,
        now_ms: u64,
    ) -> Result<Vec<u8>, ApiError> {
        // The first `flush` submits the earlier events, and the second waits for the parts.
        self.flush().await?;
        for (number, part) in metadata.parts(&data).enumerate() {
            self.push(Slot::Part(position, number), part).await?;
        }
        self.flush().await?;
        let part_ids = self.state.parts(position);

        // `expired` has the entries of the `position` earlier events, and now also these parts. The
        // parts are removed, which leaves one payload for each event. They need no check: an entry
        // is submitted only after its parts have executed, so a stored entry proves that its parts
        // are stored too.
        if let Some(expired) = &mut self.expired {
            expired.truncate(position);
        }

        let rules = self.api.live.intake_rules().unwrap_or_default();
        // An event's time may lack its year, which is then derived from `recorded_ms`. A retry must
        // build the same entry, and has the same `Valid-Until` but another `now_ms`.
        let recorded_ms = self.valid_until_ms.unwrap_or(now_ms);
        let topic = self.topic.clone();
        let metadata = metadata.clone();
        let entry = spawn_blocking(move || {
            entry_of_parts(metadata, &data, &part_ids, topic.as_str(), &rules, recorded_ms)
        });
        entry.await.map_err(|error| ApiError::internal(error.to_string()))
    }
}

/// Builds the entry that lists the parts of the event `data`. It does not hold the event, so it
/// carries the event's searchable fields (such as its actor and its time) as attributes.
fn entry_of_parts(
    mut metadata: Metadata,
    data: &[u8],
    part_ids: &[Hash],
    topic: &str,
    rules: &Rules,
    recorded_ms: u64,
) -> Vec<u8> {
    let mapping = Mapping { rules: &rules.fields, profiles: &rules.profiles };
    let content_type = &metadata.content_type;
    let mut fields = Fields::of_event(topic, content_type, data, recorded_ms, mapping);

    // A *profile* is a set of rules that derive the fields from one event format. One that the
    // server's owner has configured has exceeded its limit of work on this event, which leaves all
    // fields unknown. They are derived again without the configured profiles.
    if fields.is_unevaluated {
        let without_profiles = Mapping { profiles: &[], ..mapping };
        fields = Fields::of_event(topic, content_type, data, recorded_ms, without_profiles);
    }

    metadata.attributes.extend(fields.into_attributes());
    metadata.in_parts(data, part_ids)
}

/// Returns the request id, which each envelope has before its event's position.
///
/// A named request derives it from the caller's key and time, so that a retry builds the same
/// entries at any server. Any other request, also one with only a `Valid-Until`, uses `random_key`,
/// which its retry inherits with the `WriteState`. Retries depend on this derivation, also across
/// an upgrade.
fn request_id(
    shared: &Metadata,
    topic: &Topic,
    idempotency: Option<Naming>,
    keys: Keys,
    random_key: [u8; 16],
) -> String {
    let has_callers_key = !matches!(keys, Keys::Random);
    let (key, until) = match idempotency {
        Some(named) if has_callers_key => (named.key, Some(named.valid_until_ms)),
        _ => (random_key, None),
    };
    let hash = Hash::of_bytes(&encode(&(&shared.sender, topic.as_str(), key, until)));
    hex::encode(&hash.0[..REQUEST_ID_BYTES])
}

/// Stores each event as an entry, unless `state` has it already, and records the ids there.
///
/// `state` is empty for a first attempt, and otherwise holds what an earlier one has stored.
/// `permit` is what the request got when the backend admitted it, and submits each window.
///
/// With `lists_absent`, the entries of an expired request are not submitted but returned, and the
/// caller must check that they executed. In every other case the result is empty.
pub(crate) async fn store(
    api: &WriteApi,
    permit: &dyn Permit,
    state: &mut WriteState,
    Entries { topic, shared, salt, events, idempotency, keys, lists_absent, linger }: Entries,
) -> Result<Vec<Payload>, ApiError> {
    let live = &*api.live;
    let topic = &topic;
    let valid_until_ms = idempotency.map(|idempotency| idempotency.valid_until_ms);

    let request_id = request_id(&shared, topic, idempotency, keys, state.key);

    let now_ms = live.time_ms()?;
    let is_expired = valid_until_ms.is_some_and(|end| end <= now_ms);
    let expired = if lists_absent && is_expired { Some(Vec::new()) } else { None };
    let mut window = Window {
        api,
        permit,
        state,
        topic,
        keys,
        linger,
        valid_until_ms,
        expired,
        data: Vec::new(),
        bytes: 0,
    };

    // One value is reused for all events, and the loop overwrites what differs between them.
    let mut metadata = shared.clone();
    let mut event_attributes = None;
    for (position, event) in events.into_iter().enumerate() {
        // An earlier attempt has stored this event.
        if window.state.id(Slot::Entry(position)).is_some() {
            continue;
        }

        let data = event.data();
        metadata.id.clear();
        // Writing to memory cannot fail.
        write!(metadata.id, "{request_id}-{position}").unwrap_or_default();
        metadata.subject = event.subject.map(String::from).or_else(|| shared.subject.clone());
        // The attributes are rebuilt only if they differ from those of the previous event.
        if event.attributes != event_attributes {
            event_attributes = event.attributes;
            metadata.attributes.clone_from(&shared.attributes);
            metadata.attributes.extend(event_attributes.as_deref().cloned().unwrap_or_default());
        }

        let single_payload = match &salt {
            Some(salt) => Some(metadata.withheld(&data, salt)),
            None => metadata.inline(&data),
        };
        let entry = match single_payload {
            Some(entry) => entry,
            // The event is too large for one payload.
            None => window.store_parts(position, &metadata, data, now_ms).await?,
        };
        window.push(Slot::Entry(position), entry).await?;
    }

    window.flush().await?;
    Ok(window.expired.unwrap_or_default())
}
