//! CSV as spreadsheets save it: finds the separator and the header, and turns rows into JSON.

mod download;
mod rows;

use super::{Doubt, Layout, Reading, Settings, Sink, Tail};
use anyhow::{Result, bail, ensure};
use download::Download;
use rows::{Row, Rows, TooLarge};
use std::{
    collections::HashSet,
    io::{BufRead, Read},
};

const SEPARATORS: [u8; 4] = *b",;\t|";
const SAMPLE_ROWS: usize = 50;
/// The detection of the header needs it whole, and the rows after it. Most files have those in the
/// head from which their format is detected.
const WHOLE_SAMPLE_LINES: usize = 4;
/// So many rows of each file are checked for a time that cannot be read.
const TIMED_ROWS: u64 = 1_000;

/// The first rows, as one separator cuts them.
struct Sample {
    separator: u8,
    rows: Vec<Row>,
    /// The most common number of cells above 1, and how many rows have it.
    width: usize,
    regular: usize,
    /// The limit that its first row exceeds.
    too_large: Option<TooLarge>,
}

impl Sample {
    fn new(head: &[u8], separator: u8, first_line: u64) -> Self {
        // The reading proper reports what is wrong with the text.
        let head = String::from_utf8_lossy(head);
        let mut reader = Rows::new(head.as_bytes(), separator, first_line).ok();
        let mut failure = None;
        let rows = std::iter::from_fn(|| {
            reader.as_mut()?.next().map_err(|error| failure = Some(error)).ok()?
        });
        let rows: Vec<Row> = rows.take(SAMPLE_ROWS).collect();
        let too_large = failure.filter(|_| rows.is_empty()).and_then(|error| error.downcast().ok());
        let count = |width| rows.iter().filter(|row| row.cells.len() == width).count();
        let widths = rows.iter().map(|row| row.cells.len()).filter(|width| *width > 1);
        let (regular, width) = widths.map(|width| (count(width), width)).max().unwrap_or((0, 1));
        Self { separator, rows, width, regular, too_large }
    }

    fn detect(head: &[u8], settings: &Settings) -> Result<Self> {
        // Excel takes the separator from such a first line.
        let declared = match head.strip_prefix(b"\"").unwrap_or(head) {
            [b's', b'e', b'p', b'=', separator, b'"' | b'\r' | b'\n', ..] => Some(*separator),
            _ => None,
        };
        let first_line = 1 + settings.flags.skip_lines.unwrap_or(declared.is_some().into());
        if let Some(separator) = settings.flags.separator.or(declared) {
            return Ok(Self::new(head, separator, first_line));
        }
        let mut samples = SEPARATORS.map(|separator| Self::new(head, separator, first_line));
        // A known header decides. Event Viewer's messages have more lines with tabs than it has rows.
        let rank = |sample: &Self| {
            let is_known = sample.rows.iter().any(|row| Download::detect(&row.cells).is_some());
            (is_known, sample.regular, sample.width)
        };
        samples.sort_by_key(rank);
        let [fourth, third, second, best] = samples;
        let is_clear = rank(&second) < rank(&best);
        if !is_clear {
            // The right separator may be the one with which the first row exceeds a limit.
            let failures = [&fourth, &third, &second, &best].map(|sample| sample.too_large);
            if let Some(failure) = failures.into_iter().flatten().next() {
                return Err(failure.into());
            }
        }
        ensure!(
            is_clear || head.trim_ascii().is_empty(),
            "its separator is unclear; name it with --separator, or pass --format lines"
        );
        Ok(best)
    }

    /// The rows from the header on. A title or a note above it fills few cells.
    fn table(&self) -> &[Row] {
        let regular = self.rows.iter().filter(|row| row.cells.len() == self.width);
        let most = regular.map(Row::filled).max().unwrap_or(1);
        let is_title = |row: &&Row| {
            let first = row.cells.iter().find(|cell| !cell.is_empty());
            let is_note = first.is_some_and(|cell| cell.ends_with(':') || cell.starts_with('#'));
            2 * row.filled() <= most || (is_note && row.filled() < most)
        };
        &self.rows[self.rows.iter().take_while(is_title).count()..]
    }

    /// The columns of a profile that recognizes the first row.
    fn known_columns(&self, settings: &Settings) -> Option<Vec<String>> {
        let cells = &self.rows.first()?.cells;
        settings.all_profiles().find_map(|profile| {
            let names = profile.columns.get(..cells.len())?;
            let is_header = names.iter().zip(cells).all(|(name, cell)| name == cell);
            let fits =
                !is_header && settings.is_recognized_by(profile, &object(names, cells).ok()?);
            fits.then(|| names.to_vec())
        })
    }
}

fn is_value(cell: &str) -> bool {
    cell.starts_with(|first: char| first.is_ascii_digit() || "+-{".contains(first))
        || cell.get(1..).is_some_and(|rest| rest.contains('@'))
}

fn has_only_names(row: &Row) -> bool {
    !row.cells.iter().any(|cell| is_value(cell))
}

/// Whether a text without a telling name seems to be a table.
pub(super) fn is_likely(head: &[u8], settings: &Settings) -> bool {
    let Ok(sample) = Sample::detect(head, settings) else { return false };
    let table = sample.table();
    let is_short = |cell: &String| {
        cell.len() < 64 && cell.split(' ').count() < 5 && !cell.contains(['=', ':', '['])
    };
    let has_header = table.first().is_some_and(|first| {
        has_only_names(first)
            && first.cells.len() == sample.width
            && first.cells.iter().all(is_short)
    });
    sample.known_columns(settings).is_some()
        || (has_header && sample.regular > 1 && 2 * sample.regular > table.len())
}

/// The names of the columns, and the line on which the header or else the first row is.
fn header(sample: &Sample, settings: &Settings) -> Result<(Vec<String>, u64, bool)> {
    let Some(first) = sample.rows.first() else { return Ok((Vec::new(), 1, false)) };
    let given = Some(settings.flags.columns.clone()).filter(|names| !names.is_empty());
    if let Some(names) = given.or_else(|| sample.known_columns(settings)) {
        return Ok((names, first.line, false));
    }
    if settings.flags.skip_lines.is_some() {
        return Ok((first.cells.clone(), first.line, true));
    }
    let fix = "say how many lines precede the header with --skip-lines, or name the --columns";
    let [header, rest @ ..] = sample.table() else { bail!("it has no header; {fix}") };
    ensure!(has_only_names(header), "line {} holds values, not a header; {fix}", header.line);
    if let [second, data @ ..] = rest {
        let is_valued = |column: usize| {
            data.iter().all(|row| row.cells.get(column).is_some_and(|cell| is_value(cell)))
        };
        let is_named =
            |column: &usize| second.cells.get(*column).is_some_and(|cell| !cell.is_empty());
        let is_header = has_only_names(second)
            && !data.is_empty()
            && (0..sample.width).filter(is_named).any(is_valued);
        ensure!(
            !is_header,
            "lines {} and {} both look like a header; {fix}",
            header.line,
            second.line
        );
    }
    Ok((header.cells.clone(), header.line, true))
}

/// A row as a JSON object of strings. A column without a name appears only if it has a value.
fn object(names: &[String], cells: &[String]) -> serde_json::Result<Vec<u8>> {
    let mut object = Vec::new();
    for (column, cell) in cells.iter().enumerate() {
        let name = names.get(column).filter(|name| !name.is_empty());
        if name.is_some() || !cell.is_empty() {
            object.push(if object.is_empty() { b'{' } else { b',' });
            match name {
                Some(name) => serde_json::to_writer(&mut object, name)?,
                None => object.extend(format!("\"column{}\"", column + 1).bytes()),
            }
            object.push(b':');
            serde_json::to_writer(&mut object, cell)?;
        }
    }
    object.push(b'}');
    Ok(object)
}

/// Why a row may not be an event. A cell in the column `unnamed` is expected.
fn irregularity(names: &[String], unnamed: Option<usize>, row: &Row) -> Option<&'static str> {
    let is_named = |column: usize| names.get(column).is_some_and(|name| !name.is_empty());
    let mut filled = row.cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty());
    let is_total = filled.clone().next().is_some_and(|(_, cell)| {
        ["total", "sum"].iter().any(|word| cell.trim_end_matches(':').eq_ignore_ascii_case(word))
    });
    if filled.any(|(column, _)| !is_named(column) && Some(column) != unnamed) {
        Some("has a cell in a column without a name")
    } else if (row.cells.len()..names.len()).any(is_named) {
        Some("has fewer cells than the header")
    } else if is_total || (row.filled() == 1 && names.len() > 2) {
        Some("looks like a note or a total")
    } else {
        None
    }
}

/// Reads the start of a text whose rows are so long that its head has too few of them.
fn long_head(text: &mut dyn BufRead, head: &[u8], settings: &Settings) -> Result<Vec<u8>> {
    let skipped = settings.flags.skip_lines.unwrap_or(0) as usize;
    let lines = b"\n\r".map(|end| memchr::memchr_iter(end, head).count());
    let mut start = Vec::new();
    if lines.into_iter().all(|lines| lines < skipped.saturating_add(WHOLE_SAMPLE_LINES)) {
        text.take((WHOLE_SAMPLE_LINES * rows::MAX_ROW_BYTES) as u64).read_to_end(&mut start)?;
    }
    Ok(start)
}

pub(super) fn read(
    text: &mut dyn BufRead,
    head: &[u8],
    settings: &Settings,
    reading: Reading,
    sink: Sink<'_>,
) -> Result<Layout> {
    let start = long_head(text, head, settings)?;
    let head = if start.is_empty() { head } else { &start };
    let text = start.as_slice().chain(text);
    let terminated = memchr::memrchr2(b'\n', b'\r', head).map_or(head, |end| &head[..=end]);
    let sample = match reading.tail {
        Tail::Waits => Sample::detect(terminated, settings)?,
        _ => Sample::detect(head, settings)?,
    };
    let (names, line, has_header) = header(&sample, settings)?;
    let header: Vec<String> = names.iter().map(|name| name.trim().to_owned()).collect();
    let download = Download::detect(&header);
    let names = download.map_or_else(|| header.clone(), |download| download.member_names(&header));
    let unnamed = download.and_then(|download| download.unnamed_column(&names));
    // A console writes times in its user's language. The preview names one that cannot be read.
    let checks_times = download.is_none() && !settings.accepts(Doubt::UnreadTimes);
    let mut seen = HashSet::new();
    if let Some(name) = names.iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
        bail!("two columns are named {name:?}; pass --skip-lines {line} and name the --columns");
    }
    let mut rows = Rows::new(text, sample.separator, line)?;
    rows.tail = reading.tail;
    if !settings.accepts(Doubt::RaggedRows) {
        rows.min_cells = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
    }
    let mut count = 0;
    while let Some(row) = rows.next()? {
        // Concatenated files repeat their header.
        let cells = row.cells.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim());
        if has_header && cells.eq(header.iter().map(String::as_str)) {
            continue;
        }
        ensure!(!names.is_empty(), "it has no header; name the --columns");
        if let Some(why) =
            irregularity(&names, unnamed, &row).filter(|_| !settings.accepts(Doubt::RaggedRows))
        {
            bail!(
                "line {} {why}; correct it, say with --skip-lines where the header is, or pass \
                 --accept ragged-rows",
                row.line
            );
        }
        let event = object(&names, &row.cells)?;
        count += 1;
        if count <= TIMED_ROWS
            && checks_times
            && let Some(time) = settings.fields(&event).unread_time
        {
            bail!(
                "the time {time:?} in line {} is ambiguous or of an unknown form; pass a --profile \
                 with timeFormat and zone, or --accept unread-times",
                row.line
            );
        }
        sink(&event)?;
    }
    let place = if has_header { format!("header in line {line}") } else { "no header".into() };
    let description = format!("CSV separated by {:?}, {place}", char::from(sample.separator));
    Ok(Layout::new(description, rows.has_tail))
}
