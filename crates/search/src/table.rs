//! Entries as lines of JSON or CSV, for exports and for the command line.

use crate::{
    Field, Listing, Mapping, Search,
    scan::rules_of,
    spreadsheet,
    time::rfc3339,
    value_text::{Value, event_value, write_value},
    values::{self, each_value},
};
use cretoai_entry::{EntryDetails, EntryView};
use cretoai_intake::{FieldRule, profile::Profile};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use std::{
    io::{self, Write},
    sync::Arc,
};

/// A spreadsheet rounds longer numbers, so those are escaped like text.
const EXACT_DIGITS: usize = 15;
/// A part of a line has as many cells as copies of its event fit into this size, and at least one.
const PART_BYTES: usize = 1 << 20;
const CSV_COLUMNS: &str =
    "recordTime topic sender actor action target result address eventTime subject id cursor event";

/// The form of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableFormat {
    /// JSON Lines.
    JsonLines,
    /// CSV in which formulas are escaped.
    Csv,
    /// The same, and cells that are too long for Excel are cut.
    CsvExcel,
    /// CSV with every value as it is.
    CsvExact,
}

impl TableFormat {
    /// Its name in a query or on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::JsonLines => "jsonl",
            Self::Csv => "csv",
            Self::CsvExcel => "csv-excel",
            Self::CsvExact => "csv-exact",
        }
    }
}

impl std::str::FromStr for TableFormat {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::JsonLines, Self::Csv, Self::CsvExcel, Self::CsvExact].into_iter();
        all.find(|format| format.name() == name).ok_or("use jsonl, csv, csv-excel or csv-exact")
    }
}

/// Leaves the outermost object open for a further member. It counts the depth.
struct Unclosed(usize);

impl Formatter for Unclosed {
    fn begin_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.0 += 1;
        out.write_all(b"{")
    }

    fn end_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.0 -= 1;
        out.write_all(if self.0 == 0 { b"" } else { b"}" })
    }
}

/// A format and its columns.
#[derive(Clone, Debug)]
pub struct Table {
    format: TableFormat,
    columns: Vec<Field>,
    /// The own profiles whose layers the columns read.
    profiles: Arc<[Arc<Profile>]>,
}

impl Table {
    /// A column is a field, `id`, `cursor` or `event`. Without any, JSON has the whole entry and CSV
    /// the usual fields.
    #[must_use]
    pub fn new(format: TableFormat, columns: &[String]) -> Self {
        let columns = if columns.is_empty() && format != TableFormat::JsonLines {
            CSV_COLUMNS.split(' ').map(Field::named).collect()
        } else {
            columns.iter().map(|name| Field::named(name)).collect()
        };
        Self { format, columns, profiles: Arc::default() }
    }

    /// Lets the columns read the groups, pairs and contents that a server's own profiles find.
    #[must_use]
    pub fn with_profiles(self, profiles: Arc<[Arc<Profile>]>) -> Self {
        Self { profiles, ..self }
    }

    fn mapping(&self) -> Mapping<'_> {
        Mapping { rules: &[], profiles: &self.profiles }
    }

    /// Whether a line of this topic may run an own profile, which can take long.
    #[must_use]
    pub fn runs_profiles(&self, topic: &str) -> bool {
        self.mapping().has_profile(topic, Profile::adds_paths)
            && self.columns.iter().any(Field::reads_members)
    }

    /// What precedes the lines.
    #[must_use]
    pub fn header(&self) -> Vec<u8> {
        let mut out = match self.format {
            TableFormat::JsonLines => return Vec::new(),
            TableFormat::CsvExact => Vec::new(),
            // Excel reads UTF-8 only after a byte order mark.
            TableFormat::Csv | TableFormat::CsvExcel => "\u{feff}".into(),
        };
        for (number, column) in self.columns.iter().enumerate() {
            // Writing to memory cannot fail.
            self.write_cell(&mut out, number, Some((column.name().into(), false)))
                .unwrap_or_default();
        }
        out
    }

    /// Whether a line has the whole entry, and so needs its `data`.
    #[must_use]
    pub const fn has_entry(&self) -> bool {
        self.columns.is_empty()
    }

    /// Whether a line needs more of an event in parts than its entry carries.
    #[must_use]
    pub fn reads_event(&self) -> bool {
        let is_carried =
            |column: &Field| column.is_of_entry() || matches!(column.name(), "id" | "cursor");
        self.has_entry() || !self.columns.iter().all(is_carried)
    }

    /// Whether a line has a derived field.
    #[must_use]
    pub fn has_derived_fields(&self) -> bool {
        self.has_entry() || self.columns.iter().any(Field::is_derived)
    }

    /// The cheapest listing that has all that a line needs.
    #[must_use]
    pub fn listing(&self) -> Listing {
        let identifies = |column: &Field| {
            matches!(column, Field::Sha256 | Field::Subject) || column.name() == "id"
        };
        if self.has_entry() || self.columns.iter().any(identifies) {
            Listing::Long
        } else {
            Listing::Brief
        }
    }

    /// The listing that has only the values of the lines, if the index may have all of them. It does
    /// not if the server's own profiles or its `rules` change one.
    #[must_use]
    pub fn listing_of_values(&self, search: &Search, rules: &[FieldRule]) -> Option<Listing> {
        let has_rule = |column: &Field| {
            rules_of(rules, column).any(|rule| search.has_topic(rule.topic.as_str()))
        };
        if !self.profiles.is_empty() || self.columns.iter().any(has_rule) {
            return None;
        }
        Listing::of_values(&self.columns)
    }

    /// Appends the line of an entry that [`Self::listing_of_values`] has listed by its values.
    ///
    /// # Errors
    /// That of `out`, or the values are malformed.
    pub fn write_values(&self, out: &mut impl Write, mut encoded: &[u8]) -> io::Result<()> {
        (0..self.columns.len())
            .try_for_each(|number| self.write_cell(out, number, values::decode(&mut encoded)?))
    }

    /// Appends a value with the punctuation around it.
    fn write_cell(
        &self,
        out: &mut impl Write,
        number: usize,
        value: Option<Value<'_>>,
    ) -> io::Result<()> {
        let is_last = number + 1 == self.columns.len();
        if self.format == TableFormat::JsonLines {
            out.write_all(if number == 0 { b"{" } else { b"," })?;
            write_value(out, &(self.columns[number].name().into(), false))?;
            out.write_all(b":")?;
            write_value(out, &value.unwrap_or(("null".into(), true)))?;
            return out.write_all(if is_last { b"}\n" } else { b"" });
        }
        let (mut text, is_json) = value.unwrap_or_default();
        let is_number = is_json && text.len() <= EXACT_DIGITS && text.parse::<f64>().is_ok();
        if self.format != TableFormat::CsvExact && !is_number {
            text = spreadsheet::escape(&text).into();
        }
        if self.format == TableFormat::CsvExcel {
            spreadsheet::cut(text.to_mut());
        }
        out.write_all(if number == 0 { b"\"" } else { b",\"" })?;
        // As `spreadsheet::quote`, without a copy.
        for piece in text.split_inclusive('"') {
            out.write_all(piece.as_bytes())?;
            out.write_all(if piece.ends_with('"') { b"\"" } else { b"" })?;
        }
        out.write_all(if is_last { b"\"\r\n" } else { b"\"" })
    }

    /// Appends the line of an entry whose derived fields are assigned, and whose `data` is complete.
    pub fn write(&self, out: &mut Vec<u8>, entry: &EntryView, details: &EntryDetails) {
        let (bytes, mut next) = (entry.event(), Some(0));
        while let Some(column) = next {
            // Writing to memory cannot fail.
            next =
                self.write_part(out, entry, details, bytes.as_deref(), column).unwrap_or_default();
        }
    }

    /// Appends a part of a line, because each column may repeat a large event. `bytes` is that
    /// event. Returns the column with which the line continues.
    ///
    /// # Errors
    /// That of `out`.
    pub fn write_part(
        &self,
        out: &mut impl Write,
        entry: &EntryView,
        details: &EntryDetails,
        bytes: Option<&[u8]>,
        first: usize,
    ) -> io::Result<Option<usize>> {
        if self.has_entry() {
            return write_entry(out, entry, details, bytes).map(|()| None);
        }
        let count = (PART_BYTES / bytes.map_or(1, |bytes| bytes.len().max(1))).max(1);
        let end = self.columns.len().min(first + count);
        let mut numbers = first..end;
        each_value((entry, details), bytes, &self.columns[first..end], self.mapping(), |value| {
            self.write_cell(out, numbers.next().unwrap_or(end), value)
        })?;
        Ok((end < self.columns.len()).then_some(end))
    }
}

fn write_entry(
    out: &mut impl Write,
    entry: &EntryView,
    details: &EntryDetails,
    bytes: Option<&[u8]>,
) -> io::Result<()> {
    #[derive(Serialize)]
    struct Line<'a> {
        time: String,
        #[serde(flatten)]
        entry: &'a EntryView,
        #[serde(flatten)]
        details: &'a EntryDetails,
    }
    let line = Line { time: rfc3339(entry.time_ms), entry, details };
    line.serialize(&mut Serializer::with_formatter(&mut *out, Unclosed(0)))?;
    if let Some((text, is_json)) = bytes.and_then(|bytes| event_value(entry, bytes)) {
        out.write_all(b",\"event\":")?;
        write_value(out, &(if is_json { text.trim() } else { &text }.into(), is_json))?;
    }
    out.write_all(b"}\n")
}
