//! The formats of requests, and where their events begin and end.

mod batch;
mod otlp;
#[cfg(test)]
mod tests;
mod unsplit;
mod values;
mod windows;

pub use batch::KnownBatches;
pub use unsplit::{UnsplitList, dominant_array, members_beside};
pub use windows::{
    NoXmlEvent, XmlEvent, XmlScanner, after_banner, declared_encoding, first_xml_event,
    xml_fragment_len,
};

use crate::{
    Events, MAX_EVENTS, Rejection, TopicRule,
    events::Collector,
    otlp::PROTOBUF,
    subject::{object_ref, subject_of},
    text::{decoded, lines, prepare},
};
use batch::Batch;
use bytes::Bytes;
use cretoai_entry::{is_json, json};
use unsplit::unsplit_list;
use values::{is_object_array, values};

const JSON: &str = "application/json";
const CLOUDEVENT: &str = "application/cloudevents+json";

/// The format of a request body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// A JSON value, an array of events, a Kubernetes `EventList`, or a sequence of these.
    Json,
    /// One JSON value a line.
    JsonLines,
    /// One event a line.
    Lines,
    /// An OTLP logs export request in protobuf.
    OtlpProtobuf,
    /// An OTLP logs export request in JSON.
    OtlpJson,
    /// A CloudEvent in structured mode, or a batch of them.
    CloudEvents,
    /// The events of Windows, or else one event, of this media type.
    Xml(String),
    /// One event of this media type.
    Whole(String),
}

impl Format {
    /// The format that a `Content-Type` means. `is_otlp` says that the path is that of OTLP.
    #[must_use]
    pub fn of(content_type: &str, is_otlp: bool) -> Option<Self> {
        let essence = content_type.split(';').next().unwrap_or_default().trim();
        Some(match essence.to_ascii_lowercase().as_str() {
            PROTOBUF | "application/protobuf" => Self::OtlpProtobuf,
            JSON if is_otlp => Self::OtlpJson,
            _ if is_otlp => return None,
            "application/x-ndjson"
            | "application/ndjson"
            | "application/jsonl"
            | "application/jsonlines"
            | "application/x-jsonlines" => Self::JsonLines,
            CLOUDEVENT | "application/cloudevents-batch+json" => Self::CloudEvents,
            // syslog-ng and curl label unencoded text as a form unless told otherwise.
            "" | "text/plain" | "application/x-www-form-urlencoded" => Self::Lines,
            whole @ "application/octet-stream" => Self::Whole(whole.into()),
            xml @ ("application/xml" | "text/xml") => Self::Xml(xml.into()),
            other if is_json(other) => Self::Json,
            _ => return None,
        })
    }

    fn event_type(&self) -> &str {
        match self {
            Self::Json | Self::JsonLines | Self::OtlpJson => JSON,
            Self::Lines => "text/plain",
            Self::OtlpProtobuf => PROTOBUF,
            Self::CloudEvents => CLOUDEVENT,
            Self::Xml(content_type) | Self::Whole(content_type) => content_type,
        }
    }
}

/// Splits a decompressed body into events. `charset` is the one that the request declares.
///
/// # Errors
/// The request as a whole is too large, or of another kind. No event's content is a reason.
pub fn split(
    format: &Format,
    body: Bytes,
    charset: Option<&str>,
    rule: &TopicRule,
) -> Result<Events, Rejection> {
    cut(format, body, charset, rule, None)
}

/// As [`split`], but it also cuts the batches that a profile knows. If that would make more than
/// `max_events`, they stay whole, so no request is refused because of them.
///
/// # Errors
/// As [`split`].
pub fn split_batches(
    format: &Format,
    body: Bytes,
    charset: Option<&str>,
    rule: &TopicRule,
    (known, max_events): (&KnownBatches<'_>, usize),
) -> Result<Events, Rejection> {
    match cut(format, body.clone(), charset, rule, Some(known)) {
        Ok(found) if found.events.len() > max_events => split(format, body, charset, rule),
        Err(Rejection::TooMany) => split(format, body, charset, rule),
        result => result,
    }
}

fn cut(
    format: &Format,
    body: Bytes,
    charset: Option<&str>,
    rule: &TopicRule,
    known: Option<&KnownBatches<'_>>,
) -> Result<Events, Rejection> {
    let (body, charset) = match format {
        Format::Xml(content_type) => {
            let whole = Format::Whole(content_type.clone());
            return split_xml(format, &body, charset, rule, known.is_some())
                .unwrap_or_else(|| split(&whole, body, charset, rule));
        }
        Format::OtlpProtobuf => (body, None),
        Format::Whole(content_type) => (body, charset.filter(|_| !content_type.contains(';'))),
        _ => prepare(body, charset)?,
    };
    let parameter = charset.map(|label| format!("; charset={label}")).unwrap_or_default();
    let mut out = Collector::new(body.clone(), format.event_type().to_owned() + &parameter, rule);
    out.known = known;
    match format {
        Format::Whole(content_type) if !is_json(content_type) => {
            out.add(&body, None, None, false)?
        }
        Format::Xml(_) | Format::Whole(_) => add(format, &body, &mut out)?,
        // curl labels a JSON file as a form unless told otherwise.
        Format::Lines if is_wrapped(&body, rule, known) => {
            return cut(&Format::Json, body, charset, rule, known);
        }
        // A batch may be indented, whatever its label says.
        Format::JsonLines if is_wrapped(&body, &TopicRule::default(), known) => {
            return cut(&Format::Json, body, charset, rule, known);
        }
        Format::Lines if is_from_import(&body) => {
            lines(&body).try_for_each(|line| add(format, line, &mut out))?;
        }
        Format::Lines => {
            if let Some(pieces) = windows::pieces(&body, MAX_EVENTS) {
                return collect_xml(format, &body, &pieces, charset, rule);
            }
            lines(&body).try_for_each(|line| add_unsplit(format, &body, line, &mut out))?;
        }
        Format::JsonLines => {
            for line in lines(&body).filter(|line| !line.trim_ascii().is_empty()) {
                match named_array(line, rule) {
                    Some(array) => {
                        json::elements(array).try_for_each(|it| add(format, it, &mut out))?
                    }
                    None => add_unsplit(format, &body, line, &mut out)?,
                }
            }
        }
        Format::OtlpProtobuf => otlp::split_protobuf(&body, &mut out)?,
        Format::OtlpJson if is_other_signal(&body) => {
            return Err(otlp::malformed("it holds traces or metrics"));
        }
        Format::Json | Format::CloudEvents | Format::OtlpJson => {
            let whole = body.trim_ascii().len();
            for value in values(&body) {
                // An indented document keeps the SHA-256 of its file. A line has the same digest
                // alone as in a batch.
                let is_file = value.trim_ascii().len() == whole && value.contains(&b'\n');
                if !unpack(format, value, &mut out)? {
                    add_unsplit(format, &body, if is_file { &body } else { value }, &mut out)?;
                }
            }
        }
    }
    Ok(out.finish())
}

/// Splits a document that consists of Windows' events. Returns `None` if it is stored as it came,
/// which also holds for a single event that has nothing but a declaration around it.
fn split_xml(
    format: &Format,
    body: &Bytes,
    charset: Option<&str>,
    rule: &TopicRule,
    allows_banner: bool,
) -> Option<Result<Events, Rejection>> {
    let (text, charset) = prepare(body.clone(), charset).ok()?;
    let xml = if allows_banner { after_banner(&text) } else { &text };
    let first = first_xml_event(xml).ok()?;
    let is_single = !first.opens_root && xml[first.range.end..].trim_ascii().is_empty();
    // The profile reads neither UTF-16 nor a byte order mark.
    if is_single && xml.len() == body.len() {
        return None;
    }
    let pieces = windows::pieces(&text, MAX_EVENTS).or_else(|| {
        let own: Vec<_> = lines(&text).take(MAX_EVENTS + 1).collect();
        (own.len() <= MAX_EVENTS).then_some(own)
    })?;
    if windows::has_other_element(&pieces) {
        return None;
    }
    Some(collect_xml(format, &text, &pieces, charset, rule))
}

fn collect_xml(
    format: &Format,
    body: &Bytes,
    pieces: &[&[u8]],
    charset: Option<&str>,
    rule: &TopicRule,
) -> Result<Events, Rejection> {
    // The declaration is not stored. A body that was converted is UTF-8, whatever it declares.
    let declared = declared_encoding(body).filter(|_| str::from_utf8(body).is_err());
    let charset = charset.map(String::from).or(declared.map(|own| own.name().to_lowercase()));
    let parameter = charset.map(|label| format!("; charset={label}")).unwrap_or_default();
    let mut out = Collector::new(body.clone(), format.event_type().to_owned() + &parameter, rule);
    for piece in pieces {
        let text = decoded(&out.found.content_type, piece);
        let is_broken = text.starts_with(b"<Event") && !text.trim_ascii().ends_with(b"</Event>");
        let subject = subject_of(&text, rule.subject.as_deref());
        out.add(piece, None, subject, is_broken || str::from_utf8(&text).is_err())?;
    }
    Ok(out.finish())
}

fn is_other_signal(body: &[u8]) -> bool {
    let first = json::members(body).next();
    first.is_some_and(|(name, _)| matches!(&*name, "resourceSpans" | "resourceMetrics"))
}

fn add(format: &Format, event: &[u8], out: &mut Collector<'_>) -> Result<(), Rejection> {
    let text = decoded(&out.found.content_type, event);
    let is_valid = match format {
        Format::Lines => str::from_utf8(&text).is_ok() && !text.contains(&b'\r'),
        Format::CloudEvents => {
            json::is_valid(&text)
                && !json::select(&text, ["specversion", "id", "source", "type"]).contains(&None)
        }
        Format::OtlpJson => false,
        _ => json::is_valid(&text),
    };
    out.add(event, None, subject_of(&text, out.rule.subject.as_deref()), !is_valid)
}

/// As [`add`], for a whole line or document, which a rule could have split.
fn add_unsplit(
    format: &Format,
    body: &Bytes,
    event: &[u8],
    out: &mut Collector<'_>,
) -> Result<(), Rejection> {
    if let Some(batch) = known_batch(format, event, out) {
        return batch.add_to(format, out);
    }
    if out.found.events.is_empty() {
        out.found.unsplit = unsplit_list(format, body, event);
    }
    add(format, event, out)
}

fn known_batch<'d>(format: &Format, event: &'d [u8], out: &Collector<'_>) -> Option<Batch<'d>> {
    let holds_any_json = matches!(format, Format::Json | Format::JsonLines | Format::Lines);
    out.known.filter(|_| holds_any_json)?.find(event)
}

/// The member of a wrapper. There is none if unwrapping could lose events: the name is repeated,
/// or the structure is broken.
fn only_member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let value = json::member(object, name)?;
    let is_unique =
        json::members(object).filter(|(it, _)| it == name || it.is_empty()).count() == 1;
    (is_unique && json::container_len(object) == Some(object.len())).then_some(value)
}

fn is_array(value: &&[u8]) -> bool {
    value.starts_with(b"[")
}

/// The array of events that the topic's rule names.
fn named_array<'a>(value: &'a [u8], rule: &TopicRule) -> Option<&'a [u8]> {
    array_at(value, rule.events.as_deref()?)
}

fn array_at<'a>(value: &'a [u8], pointer: &str) -> Option<&'a [u8]> {
    json::tokens(pointer)
        .try_fold(value.trim_ascii(), |object, name| only_member(object, &name))
        .filter(is_array)
}

/// An import starts a batch of lines with a line end, and each line must stay one entry.
fn is_from_import(body: &[u8]) -> bool {
    body.starts_with(b"\r\n")
}

/// Whether a body consists of documents that have the array of the topic's rule or of a profile.
fn is_wrapped(body: &[u8], rule: &TopicRule, known: Option<&KnownBatches<'_>>) -> bool {
    let is_batch = |value| {
        named_array(value, rule).is_some() || known.is_some_and(|known| known.find(value).is_some())
    };
    (rule.events.is_some() || known.is_some())
        && !is_from_import(body)
        && body.trim_ascii_start().starts_with(b"{")
        && values(body).all(is_batch)
}

fn audit_items(list: &[u8]) -> Option<&[u8]> {
    let items = only_member(list, "items").filter(is_array)?;
    let [kind, version] = json::select(list, ["kind", "apiVersion"]).map(|it| json::scalar(it?));
    (kind? == "EventList" && version?.starts_with("audit.k8s.io/")).then_some(items)
}

/// The resources of an OTLP request. At another path, an object with further members is an event.
fn otlp_resources<'a>(format: &Format, value: &'a [u8]) -> Option<&'a [u8]> {
    let count = || json::members(value).count();
    let is_otlp = *format == Format::OtlpJson;
    match ["resourceLogs", "resource_logs"].map(|name| only_member(value, name)) {
        [Some(array), None] | [None, Some(array)] if is_otlp || count() == 1 => {
            Some(array).filter(is_array)
        }
        _ => (is_otlp && value.starts_with(b"{") && count() == 0).then_some(b"[]"),
    }
}

/// Adds the events of a batch. Returns false if the value is not a batch.
fn unpack(format: &Format, value: &[u8], out: &mut Collector<'_>) -> Result<bool, Rejection> {
    let is_closed = || json::container_len(value) == Some(value.len());
    let is_bare = is_object_array(value)
        || (is_array(&value)
            && is_closed()
            && (json::elements(value).any(json::is_valid) || json::is_valid(value)));
    if is_bare {
        for event in json::elements(value) {
            match known_batch(format, event, out) {
                Some(batch) => batch.add_to(format, out)?,
                None => add(format, event, out)?,
            }
        }
    } else if let Some(array) = named_array(value, out.rule) {
        json::elements(array).try_for_each(|event| add(format, event, out))?;
    } else if let Some(items) = audit_items(value) {
        for event in json::elements(items) {
            let rule = out.rule.subject.as_deref();
            let subject = if rule.is_some() { subject_of(event, rule) } else { object_ref(event) };
            out.add(event, None, subject, !json::is_valid(event))?;
        }
    } else if let Some(resources) = otlp_resources(format, value) {
        otlp::split_json(resources, out)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}
