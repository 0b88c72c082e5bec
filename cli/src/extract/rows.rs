//! The payloads of an extract as JSON Lines or CSV, with envelopes decoded and parts reassembled.
//!
//! Every payload appears once: as a row, or within the event that it is a part of.

use super::population::Population;
use cretoai_control::api::encode_base64;
use cretoai_entry::{
    Entry, EntryView, Metadata, Part, Stored, WaitingParts, is_file_entry, read, sha256,
};
use cretoai_erasure::SignedOrder;
use cretoai_intake::{FieldRule, otlp_to_json, profile::Profile};
use cretoai_search::{Fields, Mapping, spreadsheet};
use cretoai_verify::extract::{ErasedRow, ExtractRow, Extracted};
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::{self, Write},
    ops::Range,
    sync::Arc,
};

const COLUMNS: [&str; 14] = [
    "sequence",
    "index",
    "time",
    "id",
    "kind",
    "envelope",
    "sender",
    "subject",
    "contentType",
    "attributes",
    "digest",
    "data",
    "dataBase64",
    "otlpJson",
];

const FIELD_COLUMNS: [&str; 7] =
    ["actor", "action", "outcome", "eventTime", "result", "target", "address"];
/// The last column of a population. Other CSV files lack it, because programs load them into
/// tables with a fixed number of columns.
const FILE_ENTRY: &str = "fileEntry";
/// Marks a row whose fields are unknown. It may lie in any period.
const UNEVALUATED: &str = "unevaluated";

/// The kind of a row without content. It too may lie in any period.
const ERASED: &str = "erased";

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Jsonl,
    /// Formulas are escaped.
    Csv,
    /// For Excel: formulas are escaped, and cells that are too long for it are cut.
    CsvExcel,
    /// For programs: every value is unchanged.
    CsvExact,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    sequence: u64,
    index: u32,
    time: String,
    id: String,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    envelope: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sender: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<String, String>,
    digest: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    /// A readable form of an OTLP/protobuf event.
    #[serde(skip_serializing_if = "Option::is_none")]
    otlp_json: Option<String>,
    /// Whether the event describes an imported file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    file_entry: bool,
    #[serde(flatten)]
    fields: BTreeMap<&'static str, String>,
    #[serde(skip)]
    event_time_ms: Option<u64>,
}

impl Row {
    fn new(payload: &Extracted, kind: &'static str, data: Option<Vec<u8>>) -> Self {
        let digest = data.as_deref().map(|data| format!("sha256:{}", sha256(data)));
        let (data, data_base64) = match data.map(String::from_utf8) {
            Some(Ok(text)) => (Some(text), None),
            Some(Err(error)) => (None, Some(encode_base64(error.as_bytes()))),
            None => (None, None),
        };
        Self {
            sequence: payload.sequence.0,
            index: payload.index,
            time: payload.time(),
            id: payload.id.to_string(),
            kind,
            digest: digest.unwrap_or_default(),
            data,
            data_base64,
            ..Self::default()
        }
    }
}

/// Spells out a payload that has the form of an erasure order.
fn order_attributes(data: &[u8]) -> Option<BTreeMap<String, String>> {
    let order = SignedOrder::decode(data)?.order;
    let attributes = [
        ("verb", order.verb.to_string()),
        ("reason", order.reason.to_string()),
        ("targets", order.describe_targets()),
    ];
    Some(attributes.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Parses `FIELD:/PATH`. An extract has one topic, so its name does not matter.
pub(super) fn field_rule(text: &str) -> Result<FieldRule, &'static str> {
    format!("extract={text}")
        .parse()
        .map_err(|_| "use FIELD:/PATH, where FIELD is actor, action, outcome or time")
}

pub(crate) fn warn_of_fragments(fragments: u64) {
    if fragments > 0 {
        eprintln!(
            "cretoai: warning: {fragments} rows are of kind `incomplete` or `part`: their event \
             crosses an end of the period, is partly erased, or its request failed"
        );
    }
}

pub(crate) struct Rows<W> {
    out: W,
    format: Format,
    columns: Vec<&'static str>,
    /// The rules of the extract's topic, if the derived fields are wanted.
    rules: Option<Vec<FieldRule>>,
    profiles: Vec<Arc<Profile>>,
    /// The event times of the rows to write, and how many rows lay outside, had none, or were file
    /// entries.
    period: Option<Range<u64>>,
    outside: u64,
    untimed: u64,
    file_entries: u64,
    /// The number of events on which a profile exceeded its budget.
    unevaluated: u64,
    parts: WaitingParts<Extracted>,
    /// The number of rows that hold less than their whole event.
    fragments: u64,
    /// The numbers of CSV cells that were escaped, and that are too long for Excel.
    escaped: u64,
    long: u64,
    /// If set, only events become rows, and it counts them.
    population: Option<Population>,
}

impl<W: Write> Rows<W> {
    pub(crate) fn new(out: W, format: Format, rules: Option<Vec<FieldRule>>) -> io::Result<Self> {
        Self::with_population(out, format, rules, None)
    }

    pub(crate) fn with_population(
        mut out: W,
        format: Format,
        rules: Option<Vec<FieldRule>>,
        mut population: Option<Population>,
    ) -> io::Result<Self> {
        let mut columns = COLUMNS.to_vec();
        columns.extend(rules.iter().flat_map(|_| FIELD_COLUMNS));
        columns.extend(population.is_some().then_some(FILE_ENTRY));
        if format != Format::Jsonl {
            // Excel reads UTF-8 only after a byte order mark.
            let mark = if format == Format::CsvExact { "" } else { "\u{feff}" };
            let title = |name: &&str| match name.split_at(1) {
                (first, rest) if population.is_some() && FIELD_COLUMNS.contains(name) => {
                    format!("derived{}{rest}", first.to_uppercase())
                }
                _ => (*name).to_owned(),
            };
            let titles: Vec<_> = columns.iter().map(title).collect();
            let header = format!("{mark}{}\r\n", titles.join(","));
            out.write_all(header.as_bytes())?;
            if let Some(population) = &mut population {
                population.header = header;
            }
        }
        Ok(Self {
            out,
            format,
            columns,
            rules,
            profiles: Vec::new(),
            period: None,
            outside: 0,
            untimed: 0,
            file_entries: 0,
            unevaluated: 0,
            parts: WaitingParts::default(),
            fragments: 0,
            escaped: 0,
            long: 0,
            population,
        })
    }

    /// Derives the fields with these profiles, and writes only the events of a period.
    pub(crate) fn selecting(self, profiles: Vec<Arc<Profile>>, period: Option<Range<u64>>) -> Self {
        Self { profiles, period, ..self }
    }

    /// Says what the period has left out.
    pub(super) fn omission(&self) -> Option<String> {
        let Self { outside, untimed, file_entries, .. } = self;
        let files =
            (*file_entries > 0).then(|| format!(", as well as {file_entries} file entries"));
        (outside + untimed + file_entries > 0).then(|| {
            let files = files.unwrap_or_default();
            format!(
                "left out {outside} rows of other event times, and {untimed} without one{files}"
            )
        })
    }

    pub(crate) fn add_row(&mut self, row: ExtractRow) -> io::Result<()> {
        match row {
            ExtractRow::Payload(payload) => self.add(payload),
            ExtractRow::Erased(ErasedRow { sequence, index, time_ms, id, erasure, .. }) => {
                let payload = Extracted { sequence, index, time_ms, id, data: Vec::new() };
                let claim =
                    [("order", erasure.order.to_string()), ("reason", erasure.reason_name())];
                let attributes = claim.map(|(name, value)| (name.to_owned(), value)).into();
                self.write(&Row { attributes, ..Row::new(&payload, ERASED, None) })
            }
        }
    }

    fn add(&mut self, mut payload: Extracted) -> io::Result<()> {
        let data = std::mem::take(&mut payload.data);
        match read(&data) {
            None => {
                let (fields, event_time_ms) =
                    self.fields(&payload, Some(&data), &Metadata::default());
                let attributes = order_attributes(&data).unwrap_or_default();
                let row = Row::new(&payload, "raw", Some(data));
                self.write(&Row { attributes, fields, event_time_ms, ..row })
            }
            Some(Stored::Entry(entry)) => self.add_entry(&payload, entry),
            Some(Stored::Part(part)) => {
                let evicted = self.parts.add(payload.id, part, payload);
                evicted.into_iter().try_for_each(|part| self.write_part(part))
            }
        }
    }

    /// Writes the unclaimed parts, and returns the number of rows that are fragments of events.
    pub(crate) fn finish(&mut self) -> io::Result<u64> {
        while let Some(part) = self.parts.pop_oldest() {
            self.write_part(part)?;
        }
        crate::search::warn_of_unevaluated(self.unevaluated, "written without fields");
        Ok(self.fragments)
    }

    /// The output, and the counts of a population. Call [`Self::finish`] first.
    pub(crate) fn into_inner(mut self) -> (W, Option<Population>) {
        if let Some(population) = &mut self.population {
            (population.escaped_cells, population.long_cells) = (self.escaped, self.long);
        }
        (self.out, self.population)
    }

    /// Describes the cells that a spreadsheet will not show as they are.
    pub(crate) fn warning(&self) -> Option<String> {
        let Self { escaped, long, .. } = self;
        let fate = if self.format == Format::Csv && *long > 0 {
            "are too long for Excel, which needs --format csv-excel"
        } else {
            "were cut"
        };
        (escaped + long > 0).then(|| {
            format!(
                "for spreadsheets, {escaped} cells were escaped and {long} {fate}; --format \
                 csv-exact and jsonl change nothing"
            )
        })
    }

    fn add_entry(&mut self, payload: &Extracted, entry: Entry) -> io::Result<()> {
        let (kind, algorithm, event) = match self.parts.event(&entry) {
            Ok(Some(event)) => ("event", "sha256", Some(event)),
            Ok(None) => ("withheld", "hmac-sha256", None),
            Err(_) => {
                self.fragments += 1;
                ("incomplete", "sha256", None)
            }
        };
        let Entry { metadata, digest, .. } = entry;
        let otlp_json = event.as_ref().and_then(|it| otlp_to_json(&metadata.content_type, it));
        let (fields, event_time_ms) = self.fields(payload, event.as_deref(), &metadata);
        self.write(&Row {
            otlp_json,
            file_entry: event.as_deref().is_some_and(is_file_entry),
            fields,
            event_time_ms,
            envelope: Some(metadata.id),
            sender: Some(metadata.sender),
            subject: metadata.subject,
            content_type: Some(metadata.content_type),
            attributes: metadata.attributes,
            digest: format!("{algorithm}:{digest}"),
            ..Row::new(payload, kind, event)
        })
    }

    /// The derived columns, and the event time.
    fn fields(
        &mut self,
        payload: &Extracted,
        event: Option<&[u8]>,
        metadata: &Metadata,
    ) -> (BTreeMap<&'static str, String>, Option<u64>) {
        let Some(rules) = &self.rules else { return (BTreeMap::new(), None) };
        let view = EntryView {
            topic: rules.first().map(|rule| rule.topic.as_str().to_owned()).unwrap_or_default(),
            time_ms: payload.time_ms,
            content_type: Some(metadata.content_type.clone()),
            attributes: Some(metadata.attributes.clone()),
            ..EntryView::default()
        };
        let Fields {
            actor, action, outcome, time_ms, result, target, address, is_unevaluated, ..
        } = Fields::of_entry(&view, event, Mapping { rules, profiles: &self.profiles });
        if is_unevaluated {
            self.unevaluated += 1;
            return ([(UNEVALUATED, "true".into())].into(), None);
        }
        let (time, result) = (time_ms.map(super::date), result.map(String::from));
        let named =
            FIELD_COLUMNS.into_iter().zip([actor, action, outcome, time, result, target, address]);
        (named.filter_map(|(name, value)| Some((name, value?))).collect(), time_ms)
    }

    fn write_part(&mut self, (part, payload): (Part, Extracted)) -> io::Result<()> {
        self.fragments += 1;
        if let Some(population) = &mut self.population {
            population.stray_parts += 1;
            return Ok(());
        }
        let envelope = Some(format!("{}.{}", part.entry, part.number));
        self.write(&Row { envelope, ..Row::new(&payload, "part", Some(part.data)) })
    }

    fn cell(&mut self, value: &str) -> String {
        let is_exact = self.format == Format::CsvExact;
        let mut text = if is_exact { value.to_owned() } else { spreadsheet::escape(value) };
        self.escaped += u64::from(text.len() != value.len());
        if !is_exact && spreadsheet::excess(&text).is_some() {
            self.long += 1;
            if self.format == Format::CsvExcel {
                spreadsheet::cut(&mut text);
            }
        }
        spreadsheet::quote(&text)
    }

    fn write(&mut self, row: &Row) -> io::Result<()> {
        let is_unevaluated = row.fields.contains_key(UNEVALUATED);
        if let Some(period) = &self.period
            && !is_unevaluated
            && row.kind != ERASED
            && !row.event_time_ms.is_some_and(|time| period.contains(&time))
        {
            *match row.event_time_ms {
                Some(_) => &mut self.outside,
                None if row.file_entry => &mut self.file_entries,
                None => &mut self.untimed,
            } += 1;
            return Ok(());
        }
        if self.format == Format::Jsonl {
            serde_json::to_writer(&mut self.out, row)?;
            return self.out.write_all(b"\n");
        }
        let fields = serde_json::to_value(row)?;
        let cells = self.columns.clone().into_iter().map(|column| match &fields[column] {
            _ if is_unevaluated && FIELD_COLUMNS.contains(&column) => self.cell("(unevaluated)"),
            Value::Null => String::new(),
            Value::Number(number) => number.to_string(),
            Value::Bool(value) => value.to_string(),
            Value::String(text) => self.cell(text),
            other => self.cell(&other.to_string()),
        });
        let line = cells.collect::<Vec<_>>().join(",");
        if let Some(population) = &mut self.population {
            population.count(&row.time, row.sender.as_deref(), row.kind);
            population.offer(&row.id, &line, row.file_entry);
        }
        write!(self.out, "{line}\r\n")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{Hash, Sequence};

    fn rows(payloads: &[Vec<u8>]) -> (Vec<Value>, u64) {
        let mut out = Vec::new();
        let mut rows = Rows::new(&mut out, Format::Jsonl, None).unwrap();
        for (index, data) in (0..).zip(payloads) {
            let (id, data) = (Hash::of_bytes(data), data.clone());
            rows.add(Extracted { sequence: Sequence(1), index, time_ms: 0, id, data }).unwrap();
        }
        let fragments = rows.finish().unwrap();
        let text = String::from_utf8(out).unwrap();
        (text.lines().map(|line| serde_json::from_str(line).unwrap()).collect(), fragments)
    }

    fn kinds(rows: &[Value]) -> Vec<&str> {
        rows.iter().map(|row| row["kind"].as_str().unwrap()).collect()
    }

    fn metadata() -> Metadata {
        let (sender, content_type) = ("billing".into(), "text/plain".into());
        Metadata { id: "a-0".into(), sender, content_type, ..Metadata::default() }
    }

    #[test]
    fn derived_fields_follow_the_other_columns() {
        let (mut out, rule) = (Vec::new(), field_rule("actor:/clerk").unwrap());
        let event = br#"{"clerk":"=1","action":"refund","time":"2026-01-01T00:00:00Z"}"#;
        let data = Metadata::default().inline(event).unwrap();
        let payload =
            Extracted { sequence: Sequence(1), index: 0, time_ms: 0, id: Hash::ZERO, data };
        Rows::new(&mut out, Format::Csv, Some(vec![rule])).unwrap().add(payload).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(
            text.contains(",otlpJson,actor,action,outcome,eventTime,result,target,address\r\n")
        );
        assert!(
            text.ends_with(",\"'=1\",\"refund\",,\"2026-01-01T00:00:00.000Z\",,,\r\n"),
            "{text}"
        );
    }

    #[test]
    fn period_selects_rows_by_the_event_time_of_a_profile() {
        let profile = Profile::from_yaml("{name: shop, time: booked}").unwrap().remove(0);
        let mut rows = Rows::new(Vec::new(), Format::Jsonl, Some(Vec::new()))
            .unwrap()
            .selecting(vec![Arc::new(profile)], Some(1_700_000_000_000..1_700_000_001_000));
        for (index, event) in
            (0..).zip([r#"{"booked":1700000001}"#, r#"{"booked":1700000000}"#, "{}"])
        {
            let (sequence, data) = (Sequence(1), event.into());
            rows.add(Extracted { sequence, index, time_ms: 0, id: Hash::ZERO, data }).unwrap();
        }
        assert_eq!(serde_json::from_slice::<Value>(&rows.out).unwrap()["index"], 1);
        assert_eq!((rows.outside, rows.untimed), (1, 1));
    }

    #[test]
    fn file_entry_is_marked_and_is_no_event_without_a_time() {
        let events = [r#"{"action":"creto.import","events":1}"#, r#"{"action":"login"}"#];
        let payloads = events.map(|event| metadata().inline(event.as_bytes()).unwrap());
        let marks: Vec<_> = rows(&payloads).0.iter().map(|row| row[FILE_ENTRY].as_bool()).collect();
        assert_eq!(marks, [Some(true), None]);
        let rows = Rows::new(io::sink(), Format::Jsonl, Some(Vec::new())).unwrap();
        let mut rows = rows.selecting(Vec::new(), Some(0..1));
        for (index, data) in (0..).zip(payloads) {
            let sequence = Sequence(1);
            rows.add(Extracted { sequence, index, time_ms: 0, id: Hash::ZERO, data }).unwrap();
        }
        assert_eq!((rows.untimed, rows.file_entries), (1, 1));
    }

    #[test]
    fn unevaluated_row_is_marked_in_its_field_columns() {
        let profile = Profile::from_yaml("{name: a, patterns: '.*x.{900}z'}").unwrap().remove(0);
        let mut rows = Rows::new(Vec::new(), Format::Csv, Some(Vec::new()))
            .unwrap()
            .selecting(vec![Arc::new(profile)], Some(0..1));
        let (sequence, data) = (Sequence(1), vec![b'x'; 2_000]);
        rows.add(Extracted { sequence, index: 0, time_ms: 0, id: Hash::ZERO, data }).unwrap();
        let end = ",\"(unevaluated)\"".repeat(FIELD_COLUMNS.len()) + "\r\n";
        assert!(rows.out.ends_with(end.as_bytes()));
    }

    #[test]
    fn envelopes_are_decoded_and_other_payloads_are_raw() {
        let (inline, withheld) = (metadata().inline(b"paid"), metadata().withheld(b"x", b"salt"));
        let (rows, fragments) = rows(&[inline.unwrap(), withheld, vec![0xff]]);
        assert_eq!((kinds(&rows), fragments), (vec!["event", "withheld", "raw"], 0));
        assert_eq!(rows[0]["sender"], "billing");
        assert_eq!(rows[0]["data"], "paid");
        assert_eq!(rows[0]["digest"], format!("sha256:{}", sha256(b"paid")));
        assert_eq!(rows[2]["dataBase64"], "/w==");
    }

    #[test]
    fn protobuf_log_record_is_also_readable() {
        // One resource, one scope and one record, whose body is a string.
        let event = b"\x0a\x0c\x12\x0a\x12\x08\x2a\x06\x0a\x04paid";
        let otlp = Metadata { content_type: "application/x-protobuf".into(), ..metadata() };
        let (rows, _) = rows(&[otlp.inline(event).unwrap(), metadata().inline(event).unwrap()]);
        assert!(rows[0]["otlpJson"].as_str().unwrap().contains(r#"{"stringValue":"paid"}"#));
        assert_eq!(rows[1].get("otlpJson"), None);
    }

    #[test]
    fn event_in_parts_is_reassembled_or_reported_at_either_edge() {
        let event = "x".repeat(200_000);
        let mut payloads: Vec<Vec<u8>> = metadata().parts(event.as_bytes()).collect();
        let ids: Vec<Hash> = payloads.iter().map(|part| Hash::of_bytes(part)).collect();
        payloads.push(metadata().in_parts(event.as_bytes(), &ids));
        let (whole, fragments) = rows(&payloads);
        assert_eq!((kinds(&whole), fragments), (vec!["event"], 0));
        assert_eq!(whole[0]["data"], event);
        let (late, fragments) = rows(&payloads[1..]);
        assert_eq!((kinds(&late), fragments), (vec!["incomplete", "part", "part"], 3));
        assert_eq!(kinds(&rows(&payloads[..2]).0), ["part", "part"]);
    }

    #[test]
    fn cells_that_a_spreadsheet_would_interpret_get_an_apostrophe() {
        let cell = |text| Rows::new(io::sink(), Format::Csv, None).unwrap().cell(text);
        for text in ["=1+1", " @x", "-a", "\tx", "'x", "007", "1e5", "2026-03-01", "TRUE"] {
            assert_eq!(cell(text), format!("\"'{text}\""));
        }
        for text in ["192.168.100.200", "1.2.3", "-1.2.3.4", "1.2.3.4 ", "1:2:3", "-::1"] {
            assert_eq!(cell(text), format!("\"'{text}\""));
        }
        for address in ["192.0.2.7", "192.168.100.20", "::1", "2001:4860::8888", "1:2:3:4:5:6:7:8"]
        {
            assert_eq!(cell(address), format!("\"{address}\""));
        }
        assert_eq!(cell("x;=1\n@y;z"), "\"x;'=1\n'@y;z\"");
        assert_eq!(cell("order \"17\",\n"), "\"order \"\"17\"\",\n\"");
    }
}
