//! Reads log files as events, for `import` and `fields`.
//!
//! Every reader streams. Where a file could be cut in more than one way it fails, and its message
//! names the flag that decides.

mod csv;
mod input;
mod json;
#[cfg(test)]
mod tests;
mod text;
mod window;
mod xml;

pub(crate) use input::{Input, Reading, Tail, list};
pub(crate) use text::WRITE_BUFFER_BYTES;

use anyhow::{Result, anyhow, bail};
use clap::{Args, ValueEnum};
use cretoai_intake::profile::{Profile, shipped_profiles};
use cretoai_search::{Fields, Mapping};
use cretoai_types::quoted;
use encoding_rs::Encoding;
use input::Opened;
use regex::bytes::Regex;
use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::SystemTime};

/// An event must fit into a request.
const MAX_EVENT_BYTES: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// JSON Lines, arrays and concatenated documents.
    Json,
    /// Each row becomes a JSON object with the names of the header.
    Csv,
    /// Each line is an event.
    Lines,
    /// An event goes on until the next timestamp, or without one while its lines are indented. Each
    /// becomes the member `message` of a JSON object.
    Multiline,
    /// Each `Event` element of an export of Windows is an event.
    Xml,
}

impl Format {
    pub(crate) const fn content_type(self) -> &'static str {
        if matches!(self, Self::Lines | Self::Xml) { "text/plain" } else { "application/json" }
    }
}

/// What is refused unless the user accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Doubt {
    /// JSON documents that seem to wrap several events. Each becomes one.
    WholeDocuments,
    /// Rows of CSV with more or fewer cells than the header.
    RaggedRows,
    /// Rows of CSV whose time cannot be read.
    UnreadTimes,
    /// Files that begin like an imported one, are a changed one, or have stored events.
    /// Those are stored again, except for hidden events.
    Repeats,
    /// Files that may have been imported and then hidden. Such events are published again.
    Hidden,
}

/// The flags that say how to read the files.
#[derive(Args, Clone, Default)]
pub(crate) struct Flags {
    /// The format. The default is to detect it in each file.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// A regular expression for the lines that start an event. It implies --format multiline.
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    record_start: Option<Regex>,
    /// Where a JSON document has its array of events, such as /hits/hits. Profiles know the usual
    /// ones.
    #[arg(long, value_name = "/PATH")]
    pub(crate) events: Option<String>,
    /// The character encoding, such as windows-1252. The default is UTF-8, or UTF-16 with a BOM.
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
    /// The separator of CSV: one character, or tab.
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<u8>,
    /// The number of lines above the header of CSV.
    #[arg(long, value_name = "COUNT")]
    skip_lines: Option<u64>,
    /// The names of the columns, for CSV without a header.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    columns: Vec<String>,
    /// A YAML file of source profiles, as the server has them. Repeat it for several.
    #[arg(long, value_name = "FILE")]
    profile: Vec<PathBuf>,
    /// Leaves out the files in directories whose path contains this. Repeat it for several.
    #[arg(long, value_name = "TEXT")]
    pub(crate) exclude: Vec<String>,
}

fn encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or("use a name such as utf-8, utf-16le, windows-1252 or shift_jis")
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("use one ASCII character such as ';', or tab"),
    }
}

/// Takes the next event of a file.
type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<()>;

#[derive(Clone)]
pub(crate) struct Settings {
    flags: Flags,
    accepted: Vec<Doubt>,
    topic: String,
    profiles: Vec<Arc<Profile>>,
}

impl Settings {
    /// Without a topic, all own profiles apply.
    pub(crate) fn new(flags: &Flags, topic: Option<&str>, accepted: &[Doubt]) -> Result<Self> {
        let mut profiles = Profile::from_files(&flags.profile).map_err(|why| anyhow!(why))?;
        match topic {
            Some(topic) => profiles.retain(|profile| profile.applies_to(topic)),
            None => profiles.iter_mut().flat_map(Arc::get_mut).for_each(|own| own.topics.clear()),
        }
        if let Some(path) = flags.events.as_ref().filter(|path| !path.starts_with('/')) {
            bail!("--events {path:?} is not a JSON Pointer, such as /Records");
        }
        let (mut flags, topic) = (flags.clone(), topic.unwrap_or_default().to_owned());
        if flags.record_start.is_some()
            && *flags.format.get_or_insert(Format::Multiline) != Format::Multiline
        {
            bail!("--record-start applies only to --format multiline");
        }
        Ok(Self { flags, accepted: accepted.to_vec(), topic, profiles })
    }

    pub(crate) fn accepts(&self, doubt: Doubt) -> bool {
        self.accepted.contains(&doubt)
    }

    fn all_profiles(&self) -> impl Iterator<Item = &Profile> {
        self.profiles.iter().map(Arc::as_ref).chain(shipped_profiles())
    }

    pub(crate) fn mapping(&self) -> Mapping<'_> {
        Mapping { rules: &[], profiles: &self.profiles }
    }

    /// The fields of an event that is stored now.
    pub(crate) fn fields(&self, event: &[u8]) -> Fields {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Fields::of_event(&self.topic, "", event, now_ms, self.mapping())
    }

    /// Whether an event says when it happened, even if no profile derives an event time from that.
    pub(crate) fn names_time(&self, event: &[u8]) -> bool {
        text::starts_with_date_and_time(event) || self.fields(event).time_ms.is_some()
    }

    /// Whether the elements of a JSON array are events of a profile.
    fn has_events_of(&self, profile: &Profile, array: &[u8]) -> bool {
        self.mapping().has_events_of(&[profile], &self.topic, array)
    }

    fn is_recognized_by(&self, profile: &Profile, event: &[u8]) -> bool {
        self.fields(event).profile.as_ref() == Some(&profile.name)
    }
}

/// A file whose format is known.
pub(crate) struct Reader<'a> {
    pub(crate) format: Format,
    opened: Opened,
    settings: &'a Settings,
}

/// What the reader of a format has found out about a file.
struct Layout {
    description: String,
    has_tail: bool,
    discarded: BTreeSet<String>,
    unsplit_list: Option<String>,
}

impl Layout {
    fn new(description: impl Into<String>, has_tail: bool) -> Self {
        Self {
            description: description.into(),
            has_tail,
            discarded: BTreeSet::new(),
            unsplit_list: None,
        }
    }
}

/// What is known once a file has been read.
pub(crate) struct Ending {
    /// Its compression, encoding and layout, for people.
    pub(crate) description: String,
    /// The SHA-256 of the file as it is stored, in hexadecimal. [`Reader::reopen`] omits it.
    pub(crate) sha256: Option<String>,
    /// Whether an unterminated last record was left out.
    pub(crate) has_tail: bool,
    /// The names of some members beside the array of events. They are in no event.
    pub(crate) discarded: BTreeSet<String>,
    /// The JSON Pointer of a list that may hold events, in a document that is read as one event.
    pub(crate) unsplit_list: Option<String>,
}

/// The warning about the members beside the events of a file, if there are any.
pub(crate) fn discard_warning(name: &str, members: &BTreeSet<String>) -> Option<String> {
    let members: Vec<_> = members.iter().map(|member| quoted(member)).collect();
    (!members.is_empty()).then(|| {
        format!(
            "these members of {} are in no event, and are left out: {}",
            quoted(name),
            members.join(", ")
        )
    })
}

impl Ending {
    /// Says what a command that stores nothing has left out of a file.
    pub(crate) fn warn(&self, name: &str) {
        if self.has_tail {
            eprintln!("cretoai: warning: the end of {} is incomplete, and left out", quoted(name));
        }
        if let Some(warning) = discard_warning(name, &self.discarded) {
            eprintln!("cretoai: warning: {warning}");
        }
    }
}

impl<'a> Reader<'a> {
    pub(crate) fn open(input: &Input, settings: &'a Settings) -> Result<Self> {
        let opened = input.open(settings.flags.encoding, settings.flags.format)?;
        let format =
            settings.flags.format.map_or_else(|| detect(input, &opened.head, settings), Ok)?;
        Ok(Self { format, opened, settings })
    }

    /// Opens a file whose SHA-256 is known. It is not computed again, which saves CPU time.
    pub(crate) fn reopen(input: &Input, settings: &'a Settings) -> Result<Self> {
        Self::open(input, settings).inspect(|reader| reader.opened.skip_sha256())
    }

    pub(crate) fn read(self, sink: Sink<'_>) -> Result<Ending> {
        let Self { format, mut opened, settings } = self;
        let (head, text, reading) = (&opened.head, &mut *opened.text, opened.reading);
        let Layout { description, has_tail, discarded, unsplit_list } = match format {
            Format::Json => json::read(text, settings, reading, sink)?,
            Format::Csv => csv::read(text, head, settings, reading, sink)?,
            Format::Xml => xml::read(text, reading, sink)?,
            Format::Lines | Format::Multiline => text::read(text, head, settings, reading, sink)?,
        };
        let sha256 = opened.sha256()?;
        opened.layers.insert(0, description);
        Ok(Ending {
            description: opened.layers.join(", "),
            sha256,
            has_tail,
            discarded,
            unsplit_list,
        })
    }
}

fn detect(input: &Input, head: &[u8], settings: &Settings) -> Result<Format> {
    let name = input.name.to_ascii_lowercase();
    let name = [".gz", ".zst"].iter().fold(&*name, |name, end| name.trim_end_matches(end));
    let Flags { separator, skip_lines, columns, events, .. } = &settings.flags;
    let start = head.trim_ascii_start();
    let is_array = start.strip_prefix(b"[").map(<[u8]>::trim_ascii_start);
    if start.starts_with(b"{") || matches!(is_array, Some([] | [b'{' | b']' | b'[' | b'"', ..])) {
        return Ok(Format::Json);
    }
    if xml::is_likely(head) {
        return Ok(Format::Xml);
    }
    let has_csv_flag = separator.is_some() || skip_lines.is_some() || !columns.is_empty();
    if name.ends_with(".csv") || name.ends_with(".tsv") || has_csv_flag {
        return Ok(Format::Csv);
    }
    if events.is_some() || [".json", ".jsonl", ".ndjson"].iter().any(|end| name.ends_with(end)) {
        return Ok(Format::Json);
    }
    if [&b"<?xml"[..], b"<!DOCTYPE", b"<html", b"<Events"].iter().any(|tag| start.starts_with(tag))
    {
        bail!(
            "it is XML or HTML, but no export of Windows; convert it to JSON, or pass --format \
             lines to store each line as text without fields"
        );
    }
    if csv::is_likely(head, settings) {
        bail!(
            "it looks like a table; pass --format csv, or --format lines to store its lines as \
             text without the names of the columns"
        );
    }
    Ok(Format::Lines)
}

/// The refusal of text in an unknown encoding.
fn not_utf8(line: u64) -> anyhow::Error {
    anyhow!("line {line} is not UTF-8; name its encoding, such as --encoding windows-1252")
}
