//! Chooses the profile of an event, and combines its fields with those of a shipper's wrapper.
//!
//! This is the only code that opens an event. On request it records the [`Layers`] that it passes.

use crate::{
    Field, Fields,
    budget::{Budget, footprint},
    content::{
        generic_names::FieldSet,
        layers::{Layers, Precedence},
    },
    fields::{
        scope::{Layer, Scope, is_structured},
        shape::Shape,
    },
    time::Reader,
};
use cretoai_entry::clip_subject;
use cretoai_intake::{
    canonical_object,
    profile::{Clock, Profile, respelled_profile, shipped_profiles},
};
use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// How many wrappers may be around an event.
const MAX_WRAPPERS: usize = 8;
/// The steps of trying all profiles on the content of a wrapper, and of parsing one of its bytes.
const LAYER_STEPS: usize = 32 << 10;
const LAYER_BYTE_STEPS: usize = 16;
/// The steps of trying a format on a time, beside those of reading both.
const FORMAT_STEPS: usize = 512;
/// The footprint of an actor's identifiers by an own profile. A page holds those of 1,000 events.
const MAX_ACTOR_BYTES: usize = 4 << 10;
/// The shipped profiles that go by common names, and know no source.
const GENERIC: [&str; 2] = ["generic", "logfmt"];
/// The shipped profiles that know only what surrounds a message, and not its source.
const HEADERS: [&str; 3] = ["syslog", "journald", "cloudwatch"];
/// What the generic profiles take for no actor. As an outcome, such a word is a value.
const PLACEHOLDERS: [&str; 4] = ["unknown", "-", "null", "n/a"];

/// The normalized form of an outcome, if its meaning is certain. A number's is not.
pub(crate) fn result_of(outcome: &str) -> Option<&'static str> {
    const WORDS: [&[&str]; 3] = [
        &["success", "succeeded", "successful", "ok", "allow", "allowed"],
        &["failure", "failed", "fail", "error"],
        &["denied", "deny", "forbidden", "unauthorized"],
    ];
    let has_it = |words: &&[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(outcome));
    WORDS.into_iter().find(has_it).map(|words| words[0])
}

/// An IP address without its port and brackets. A name stays as it is.
fn plain_address(text: String) -> String {
    let bare = |host: &str| host.trim_matches(['[', ']', ' ']).parse::<IpAddr>().ok();
    // Microsoft 365 also puts IPv4 in brackets, and Node.js writes `::ffff:192.0.2.7:443`.
    let before_port = || {
        let (host, port) = text.trim_end().rsplit_once(':')?;
        port.parse::<u16>().ok().and_then(|_| bare(host))
    };
    let ip = text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
    let ip = ip.or_else(|| bare(&text)).or_else(before_port);
    ip.map_or(text, |ip| ip.to_canonical().to_string())
}

/// Puts the lower-case form of a Windows account before its other identifiers.
///
/// Windows ignores the case of a name, and logs a failed sign-in as it was typed. Attempts on
/// `Admin1` and `ADMIN1` must count for one actor, and a search for either spelling still matches.
fn fold_account_name(actor_ids: &mut Vec<String>) {
    let name = actor_ids.first().filter(|id| !id.starts_with("S-1-"));
    if let Some(folded) = name.map(|name| name.to_lowercase())
        && !actor_ids.contains(&folded)
    {
        actor_ids.insert(0, folded);
    }
}

/// The time of an event, as one profile reads it.
#[derive(Default)]
struct Time {
    /// The time that the event and the profiles determine.
    stated_ms: Option<u64>,
    /// Without one, the first value that could not be read.
    unread: Option<String>,
    /// The likeliest meaning of the first value that has one.
    assumed_ms: Option<u64>,
}

#[derive(Default)]
struct Derived {
    fields: Fields,
    /// The values for those that remain empty. See [`super::respelled`].
    respelled: Option<Box<Fields>>,
    /// The same for the message. An index lacks it, so it must not decide which other values exist.
    respelled_message: Option<String>,
    /// Whether the profile knows no source.
    is_generic: bool,
    /// Whether it is one of the server's own.
    is_own: bool,
    /// Whether the fields of a wrapper take precedence, if it has any.
    yields_to_wrapper: bool,
}

impl Derived {
    const fn names_deed(&self) -> bool {
        self.fields.actor.is_some() || self.fields.action.is_some()
    }

    const fn is_event(&self) -> bool {
        self.names_deed() || self.fields.time_ms.is_some()
    }

    /// Combines the fields of a wrapper with those of its content.
    fn around(mut self, inner: Self) -> Self {
        let are_both_generic = self.is_generic && inner.is_generic;
        // An event that names its action is no wrapper: its data may describe the target.
        if are_both_generic && self.fields.action.is_some() {
            return self;
        }
        let Fields { outcome, target, address, .. } = &self.fields;
        let is_parsed =
            self.names_deed() || [outcome, target, address].into_iter().any(Option::is_some);
        let is_inner_event = (inner.is_own || (inner.names_deed() && !are_both_generic))
            && !(inner.yields_to_wrapper && is_parsed);
        let names_action = self.is_generic && self.fields.action.is_some();
        let (outer, content) = (self.fields, inner.fields);
        if is_inner_event {
            let fields = Fields {
                time_ms: content.time_ms.or(outer.time_ms),
                unread_time: content.unread_time.or(outer.unread_time),
                assumed_time_ms: content.assumed_time_ms.or(outer.assumed_time_ms),
                message: outer.message.or(content.message),
                object: None,
                ..content
            };
            return Self { fields, ..inner };
        }
        match (&mut self.respelled, inner.respelled.filter(|_| !names_action)) {
            (Some(own), Some(inside)) if own.action.is_none() => own.complete_with(*inside),
            (own @ None, inside) => *own = inside,
            _ => {}
        }
        let inner_message = inner.respelled_message.filter(|_| !names_action);
        self.respelled_message = self.respelled_message.take().or(inner_message);
        let (actor, actor_ids) = match outer.actor {
            Some(actor) => (Some(actor), outer.actor_ids),
            None => (content.actor, content.actor_ids),
        };
        let (outcome, result) = match outer.outcome {
            Some(outcome) => (Some(outcome), outer.result),
            None => (content.outcome, content.result),
        };
        let (action, all_actions) = match outer.action {
            Some(action) => (Some(action), outer.all_actions),
            None => (content.action, content.all_actions),
        };
        let fields = Fields {
            actor,
            actor_ids,
            outcome,
            result,
            action,
            all_actions,
            target: outer.target.or(content.target),
            address: outer.address.or(content.address),
            time_ms: outer.time_ms.or(content.time_ms),
            unread_time: outer.unread_time.or(content.unread_time),
            assumed_time_ms: outer.assumed_time_ms.or(content.assumed_time_ms),
            blank: outer.blank.union(content.blank),
            message: outer.message.or(content.message),
            is_unrecognized: outer.is_unrecognized && (names_action || content.is_unrecognized),
            ..outer
        };
        Self { fields, ..self }
    }
}

/// The derivation of one event.
#[derive(Clone, Copy)]
pub(crate) struct Derivation<'a> {
    pub(crate) topic: &'a str,
    /// The server's own profiles.
    pub(crate) own: &'a [Arc<Profile>],
    pub(crate) recorded_ms: u64,
    /// Whether only the indexed fields are needed. `actor` is then empty, if there is one.
    pub(crate) is_for_index: bool,
    /// Whether the shipped profiles may use cached shapes. Only tests do without them.
    pub(crate) uses_shapes: bool,
    /// The clock of the own profile that has recognized the event or its wrapper.
    pub(crate) clock: Option<&'a Clock>,
    /// The number of wrappers that have been opened.
    pub(crate) depth: usize,
    /// Set once the content of a wrapper stays closed because of its depth, or a layer is too wide.
    pub(crate) is_too_deep: &'a Cell<bool>,
    /// Set once the content of a wrapper is searched for fields.
    pub(crate) is_wrapped: &'a Cell<bool>,
    /// The budget of the own profiles.
    pub(crate) budget: &'a Budget<'a>,
    /// That of the shipped ones. They share `budget` in what an own profile has unwrapped.
    pub(crate) shipped_budget: &'a Budget<'a>,
    /// Where the layers are recorded, if they are wanted.
    pub(crate) layers: Option<&'a RefCell<Layers>>,
}

impl Derivation<'_> {
    pub(crate) fn fields(self, layer: &Layer<'_>) -> Fields {
        let Derived { mut fields, respelled, respelled_message, .. } = self.derive(layer);
        if let Some(respelled) = respelled {
            fields.complete_with(*respelled);
        }
        fields.message = fields.message.take().or(respelled_message);

        // Any time that is stated wins over an assumption, also that of a wrapper.
        fields.assumed_time_ms.take_if(|_| fields.time_ms.is_some());
        fields.time_ms = fields.time_ms.or(fields.assumed_time_ms);
        fields
    }

    /// An own profile decides the fields that it defines. The shipped ones supply the others.
    fn derive(self, layer: &Layer<'_>) -> Derived {
        self.is_too_deep.update(|is_too_deep| is_too_deep || layer.is_cut());
        if let Some(layers) = self.layers {
            layer.note_bounds(&mut layers.borrow_mut().omissions);
        }

        let mut own = self.own.iter().filter(|profile| profile.applies_to(self.topic));
        let Some(scope) =
            own.find_map(|profile| Scope::recognize(profile, layer, self.budget, None))
        else {
            return self.shipped(layer);
        };
        let profile = scope.profile;
        let this = Derivation { clock: Some(&profile.clock), ..self };
        let inside = Derivation { shipped_budget: self.budget, ..this };
        let content = inside.unwrapped(&scope).filter(Derived::is_event);
        let mut derived = content.unwrap_or_else(|| this.shipped(layer));
        let (own, fields) = (this.read(&scope, false), &mut derived.fields);
        let actor_bytes: usize = own.actor_ids.iter().map(|id| footprint(clip_subject(id))).sum();
        self.budget.require(actor_bytes <= MAX_ACTOR_BYTES);
        let mut is_defined = false;
        // The same profile may have found its values inside a wrapper.
        let mut decides = |is_absent: bool, has_value: bool| {
            is_defined |= !is_absent;
            !is_absent && (has_value || !derived.is_own)
        };
        if decides(profile.actor.is_empty(), own.actor.is_some()) {
            (fields.actor, fields.actor_ids) = (own.actor, own.actor_ids);
        }
        if decides(profile.outcome.is_empty() && profile.result.is_empty(), own.outcome.is_some()) {
            (fields.outcome, fields.result) = (own.outcome, own.result);
        }
        if decides(profile.time.is_empty(), own.time_ms.is_some()) {
            (fields.time_ms, fields.unread_time) = (own.time_ms, own.unread_time);
            fields.assumed_time_ms = own.assumed_time_ms;
        }
        if decides(profile.action.is_empty(), own.action.is_some()) {
            (fields.action, fields.all_actions) = (own.action, own.all_actions);
        }
        for (definition, value, field) in [
            (&profile.target, own.target, &mut fields.target),
            (&profile.address, own.address, &mut fields.address),
            (&profile.message, own.message, &mut fields.message),
        ] {
            if decides(definition.is_empty(), value.is_some()) {
                *field = value;
            }
        }
        for field in Field::DERIVED.iter().filter(|field| field.is_defined_by(profile)) {
            fields.blank.set(field, own.blank.contains(field));
        }
        if let Some(respelled) = &mut derived.respelled {
            respelled.clear_defined_by(profile);
        }
        derived.respelled_message.take_if(|_| !profile.message.is_empty());
        if is_defined {
            (fields.profile, fields.is_unrecognized) = (own.profile, false);
            (derived.is_generic, derived.is_own) = (false, derived.names_deed());
            derived.yields_to_wrapper = profile.yields_to_wrapper;
        }
        if let Some(layers) = self.layers {
            scope.record(&mut layers.borrow_mut(), self.depth, Precedence::OwnCaptures);
        }
        derived
    }

    fn shipped(self, layer: &Layer<'_>) -> Derived {
        let (all, budget) = (shipped_profiles(), self.shipped_budget);
        let shape = (self.uses_shapes && budget.is_unlimited()).then(|| layer.shape()).flatten();
        let shape = shape.as_deref();
        let recognize = |profile| Scope::recognize(profile, layer, budget, shape);
        let recognized = match shape {
            Some(shape) => shape.profiles.iter().find_map(|&profile| recognize(profile)),
            None => all.iter().find_map(recognize),
        };
        let Some((scope, generic)) = recognized.zip(all.last()) else { return Derived::default() };
        let is_generic = GENERIC.contains(&scope.profile.name.as_str());
        let mut fields = self.read(&scope, is_generic);
        let generic = (!is_generic).then(|| Scope::assume(generic, layer, budget, shape));
        if let Some(generic) = &generic {
            self.complete(&mut fields, generic);
        }
        let may_wrap = fields.actor.is_none() || (fields.action.is_none() && !is_generic);
        let yields_to_wrapper = scope.profile.yields_to_wrapper;
        let (respelled, respelled_message) =
            if is_generic { self.respelled(&scope, shape, &fields) } else { (None, None) };
        let outer = Derived {
            fields,
            respelled,
            respelled_message,
            is_generic,
            is_own: false,
            yields_to_wrapper,
        };
        let inner = may_wrap.then(|| self.unwrapped(&scope)).flatten();
        if let Some(layers) = self.layers {
            // A pass with own profiles must not spend more of their budget than their fields do.
            if self.own.is_empty() {
                for wrapper in [&scope].into_iter().chain(&generic) {
                    self.record_unread(wrapper, scope.profile, layers);
                }
            }
            scope.record(&mut layers.borrow_mut(), self.depth, Precedence::Captures);
        }
        match inner {
            Some(inner) => outer.around(inner),
            None => outer,
        }
    }

    /// Reads the generic names in other spellings, if one of them may supply an empty field. Returns
    /// the indexed fields, and the message.
    fn respelled(
        self,
        scope: &Scope<'_>,
        shape: Option<&Shape>,
        fields: &Fields,
    ) -> (Option<Box<Fields>>, Option<String>) {
        let offered = shape.map_or_else(|| FieldSet::offered_by(scope.names()), |own| own.offered);
        if !offered.may_complete(fields, self.is_for_index) {
            return (None, None);
        }
        let layer = scope.respelled();
        let scope = Scope::assume(respelled_profile(), &layer, self.shipped_budget, None);
        let mut respelled = self.read(&scope, true);
        if fields.outcome.is_none() {
            respelled.result = respelled.result.or_else(|| result_of(respelled.outcome.as_ref()?));
        }
        let message = respelled.message.take();
        (offered.may_complete(fields, true).then(|| Box::new(respelled)), message)
    }

    /// Records the JSON and the pairs in texts that the fields did not need, because the wrapper
    /// names the actor itself. An object has paths already, so it is opened only if `source` reads
    /// the event there, as `pgaudit` does in `{"record":{...}}`.
    fn record_unread(self, scope: &Scope<'_>, source: &Profile, layers: &RefCell<Layers>) {
        scope.unwrap_all(&source.roots, &mut |content, is_text| {
            if self.depth >= MAX_WRAPPERS {
                layers.borrow_mut().omit_content();
            } else if layers.borrow_mut().open(self.depth + 1, content, is_text) {
                let program = scope.value(&scope.profile.program);
                let inside = Self { depth: self.depth + 1, ..self };
                inside.derive(&Layer::new("", content, program.as_deref()));
            }
            false
        });
    }

    /// Adds what the common names say, such as the time of an OTLP record.
    fn complete(self, fields: &mut Fields, generic: &Scope<'_>) {
        if fields.time_ms.is_none() {
            let time = self.time(generic, true);
            fields.time_ms = time.stated_ms;
            fields.assumed_time_ms = fields.assumed_time_ms.or(time.assumed_ms);
        }
        if self.is_for_index {
            return;
        }
        fields.message = fields.message.take().or_else(|| generic.value(&generic.profile.message));
        // Programs may rely on the identifier that releases without this profile returned.
        if fields.actor_ids.len() > 1 {
            let common = generic.value(&generic.profile.actor);
            let common = common.filter(|actor| fields.actor_ids.contains(actor));
            fields.actor = common.or(fields.actor.take());
        }
    }

    /// The first content of a wrapper that names an actor or an action, or else one with a time.
    /// Of any other content, it returns only the respelled names, an assumed time, and a known
    /// source's message.
    fn unwrapped(self, scope: &Scope<'_>) -> Option<Derived> {
        if scope.profile.unwrap.is_empty() {
            return None;
        }
        if self.depth >= MAX_WRAPPERS {
            scope.unwrap(&mut |content, is_text| {
                let is_omitted = !is_text || is_structured(content);
                if is_omitted {
                    self.is_too_deep.set(true);
                    if let Some(layers) = self.layers {
                        layers.borrow_mut().omit_content();
                    }
                }
                is_omitted
            });
            return None;
        }
        let program = scope.value(&scope.profile.program);
        let (inside, mut found) = (Self { depth: self.depth + 1, ..self }, None);
        let (mut message, mut respelled, mut respelled_message) = (None, None, None);
        let mut is_known = false;
        let mut assumed_time_ms = None;
        let mut blank = FieldSet::default();
        scope.unwrap(&mut |content, is_text| {
            self.is_wrapped.set(true);
            let (budget, steps) =
                (self.shipped_budget, LAYER_STEPS + LAYER_BYTE_STEPS * content.len());
            if self.budget.is_exceeded() || !budget.spend(steps) || !budget.allocate(content.len())
            {
                return true;
            }
            let layers =
                self.layers.filter(|all| all.borrow_mut().open(inside.depth, content, is_text));
            let inner =
                Self { layers, ..inside }.derive(&Layer::new("", content, program.as_deref()));
            let ends = inner.names_deed();
            if ends || (found.is_none() && inner.is_event()) {
                found = Some(inner);
                return ends;
            }
            is_known |= !inner.fields.is_unrecognized;
            assumed_time_ms = assumed_time_ms.or(inner.fields.assumed_time_ms);
            blank = blank.union(inner.fields.blank);
            if message.is_none() && !inner.is_generic {
                message = inner.fields.message;
            }
            respelled = respelled.take().or(inner.respelled);
            respelled_message = respelled_message.take().or(inner.respelled_message);
            false
        });
        found.or_else(|| {
            let has_values = message.is_some()
                || respelled.is_some()
                || respelled_message.is_some()
                || assumed_time_ms.is_some();
            (is_known || has_values).then(|| {
                let fields = Fields {
                    message,
                    assumed_time_ms,
                    blank,
                    is_unrecognized: !is_known,
                    ..Fields::default()
                };
                Derived { fields, respelled, respelled_message, ..Derived::default() }
            })
        })
    }

    fn time(self, scope: &Scope<'_>, is_generic: bool) -> Time {
        let clock = &scope.profile.clock;
        let mut time = Time::default();
        let own = self.clock.unwrap_or(clock);
        let [known, stated] = [clock, own].map(|clock| clock.zone.as_ref());
        // These profiles only assume UTC, whereas the others know the zone of their source.
        let is_assumed = is_generic || scope.profile.name == "mariadb";
        let zone = if is_assumed { stated.or(known) } else { known.or(stated) };
        let formats = if own.formats.is_empty() { &clock.formats } else { &own.formats };
        let stated_ms = scope.find(&scope.profile.time, |alternative, text| {
            let steps = |format: &String| FORMAT_STEPS + format.len() + text.len();
            let stated = self.clock.iter().flat_map(|clock| &clock.formats);
            self.budget.spend(stated.map(steps).sum()).then_some(())?;
            let zone = alternative.zone.as_ref().or(zone);
            let reader = Reader {
                zone,
                year: own.year,
                formats,
                recorded_ms: self.recorded_ms,
                ..Reader::default()
            };
            let time_ms = reader.parse_ms(&text);
            if time_ms.is_none() {
                time.assumed_ms = time.assumed_ms.or_else(|| reader.assuming().parse_ms(&text));
                time.unread.get_or_insert_with(|| text.into_owned());
            }
            time_ms
        });
        if stated_ms.is_some() { Time { stated_ms, ..Time::default() } } else { time }
    }

    fn read(self, scope: &Scope<'_>, is_generic: bool) -> Fields {
        let profile = scope.profile;
        let mut blank = FieldSet::default();
        // Only a known source is known to lack a field.
        let mut note_blank = |field: Field| blank.set(&field, scope.take_blank() && !is_generic);
        scope.take_blank();

        let mut actor_ids = scope.identifiers(&profile.actor);
        note_blank(Field::Actor);
        if is_generic {
            actor_ids.retain(|id| !PLACEHOLDERS.iter().any(|word| word.eq_ignore_ascii_case(id)));
        }
        let action = scope.value(&profile.action);
        note_blank(Field::Action);

        // The outcome and the result stand in for each other.
        let outcome = scope.value(&profile.outcome);
        let result = if profile.result.is_empty() {
            outcome.as_deref().and_then(result_of)
        } else {
            scope.take_blank();
            scope.find(&profile.result, |_, value| result_of(&value))
        };
        note_blank(Field::Result);

        let time = self.time(scope, is_generic);
        note_blank(Field::EventTime);
        let target = scope.value(&profile.target);
        note_blank(Field::Target);
        let address = scope.value(&profile.address).map(plain_address);
        note_blank(Field::Address);
        let message = (!self.is_for_index).then(|| scope.value(&profile.message)).flatten();
        note_blank(Field::Message);
        blank.set(&Field::Outcome, blank.contains(&Field::Result));

        let object = target.as_deref().filter(|_| profile.name == "kubernetes");
        let object = object.map(|path| canonical_object(path).to_owned());
        let mut fields = Fields {
            actor: actor_ids
                .first()
                .map(|id| if self.is_for_index { String::new() } else { id.clone() }),
            actor_ids,
            action,
            all_actions: scope.added_values(&profile.action),
            outcome: outcome.or_else(|| result.map(String::from)),
            result,
            target: object.clone().or(target),
            object,
            address,
            time_ms: time.stated_ms,
            unread_time: time.unread,
            assumed_time_ms: time.assumed_ms,
            message,
            profile: (!self.is_for_index).then(|| profile.name.clone()),
            is_unrecognized: is_generic || HEADERS.contains(&profile.name.as_str()),
            blank,
            ..Fields::default()
        };
        if result == Some("failure") && profile.name == "windows" {
            fold_account_name(&mut fields.actor_ids);
        }
        fields
    }
}

#[cfg(test)]
mod tests;
