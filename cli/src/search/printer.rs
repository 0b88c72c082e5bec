//! Prints the entries of a search, and its warnings.

use super::{
    advise,
    export::Exporter,
    output::{columns, human_line, incomplete_line, printable, table_row},
    progress::Progress,
    warn_of_lacking, warn_of_restore, warn_of_unevaluated,
};
use crate::print;
use anyhow::{Result, ensure};
use cretoai_client::{Entries, EntryDetails, EntryView, ResumePoint};
use cretoai_entry::Cursor;
use cretoai_search::Table;
use std::io::Write;

/// Output is written when the next entry has to be waited for, or at this size.
const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct Printer {
    /// The form for programs, if one is wanted.
    lines: Option<Table>,
    /// Present if all matches are wanted in that form.
    pub(super) exporter: Option<Exporter>,
    table: bool,
    left: u64,
    printed: u64,
    last: Option<Cursor>,
    /// The last warning, and how many codes the warnings had by then.
    warned: Option<String>,
    warned_codes: usize,
    /// The last restore that has been reported.
    resumed_at: Option<ResumePoint>,
    has_advised: bool,
    has_named_lacking: bool,
    /// The number of unevaluated events that have been reported as left out.
    left_out: u64,
    /// The number of printed entries whose fields are unknown.
    without_fields: u64,
    progress: Progress,
    buffer: Vec<u8>,
}

impl Printer {
    pub(super) fn new(table: bool, left: u64, lines: Option<Table>) -> Result<Self> {
        ensure!(!(lines.is_some() && table), "use either --table or -o json");
        Ok(Self {
            buffer: lines.as_ref().map(Table::header).unwrap_or_default(),
            lines,
            exporter: None,
            table,
            left,
            printed: 0,
            last: None,
            warned: None,
            warned_codes: 0,
            resumed_at: None,
            has_advised: false,
            has_named_lacking: false,
            left_out: 0,
            without_fields: 0,
            progress: Progress::new(),
        })
    }

    /// How many more entries it prints.
    pub(super) const fn left(&self) -> u64 {
        self.left
    }

    pub(super) const fn wants_more(&self) -> bool {
        self.left > 0
    }

    pub(super) const fn printed(&self) -> u64 {
        self.printed
    }

    /// The position of the last entry that it has formatted itself.
    pub(super) const fn last(&self) -> Option<Cursor> {
        self.last
    }

    /// Continues the output of an earlier run, which has the header of a CSV file.
    pub(super) fn omit_header(&mut self) {
        self.buffer.clear();
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        if !self.buffer.is_empty() {
            self.progress.clear();
            print(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Prints the warnings that are new. Call it before writing the entry that has brought them.
    pub(super) fn warn(&mut self, entries: &Entries) -> Result<()> {
        if !entries.lacking().is_empty() && !std::mem::replace(&mut self.has_named_lacking, true) {
            warn_of_lacking(entries.lacking());
        }
        if let Some(resume) =
            entries.resumed_at().filter(|new| Some(*new) != self.resumed_at.as_ref())
        {
            // The message separates the lines of the old chain from those of the new one.
            self.flush()?;
            warn_of_restore(resume);
            (self.warned, self.resumed_at) = (Some(resume.to_string()), Some(resume.clone()));
        }
        // Pruned records end the search with an error, if it needs them and they have not expired.
        let codes = entries.warning_codes();
        let warning = entries.warning().filter(|_| codes != ["pruned"]);
        // The sentence about a stale read changes with its age.
        let is_repeated =
            codes.len() == self.warned_codes && codes.iter().any(|code| code == "stale");
        if let Some(warning) = warning.filter(|text| self.warned.as_deref() != Some(*text))
            && !is_repeated
        {
            eprintln!("cretoai: the result may be incomplete: {}", printable(warning));
            self.warned = Some(warning.to_owned());
            self.warned_codes = codes.len();
        }
        if let Some(advice) = entries.advice().filter(|_| !self.has_advised) {
            advise(advice);
            self.has_advised = true;
        }
        Ok(())
    }

    /// Prints entries until they end, or enough are printed.
    pub(super) async fn print(&mut self, entries: &mut Entries) -> Result<()> {
        let result = self.fill(entries).await;
        self.progress.clear();
        // A refused search prints no header.
        if result.is_ok() || self.printed > 0 {
            self.flush()?;
        }
        self.report_unevaluated(entries);
        result
    }

    pub(super) fn report_unevaluated(&mut self, entries: &Entries) {
        let reported = std::mem::replace(&mut self.left_out, entries.unevaluated());
        warn_of_unevaluated(self.left_out - reported, "possibly left out");
        warn_of_unevaluated(std::mem::take(&mut self.without_fields), "shown without fields");
    }

    /// Writes the line for programs. It may be many times as large as its event.
    fn write_line(&mut self, entry: &EntryView, details: &EntryDetails) -> Result<()> {
        let (event, mut column) = (entry.event(), 0);
        while let Some(lines) = &self.lines
            && let Some(next) =
                lines.write_part(&mut self.buffer, entry, details, event.as_deref(), column)?
        {
            column = next;
            self.flush()?;
        }
        Ok(())
    }

    /// Copies the server's lines through, for as long as it sends any.
    async fn copy_export(&mut self, entries: &mut Entries) -> Result<()> {
        let Some(exporter) = &mut self.exporter else { return Ok(()) };
        let Some(mut export) = exporter.attempt(entries).await else { return Ok(()) };
        while let Some((frame, lines)) = export.next().await {
            if !lines.is_empty() {
                self.progress.clear();
                self.flush()?;
                print(&lines)?;
            }
            self.printed = self.printed.saturating_add(frame.entries);
            self.without_fields = self.without_fields.saturating_add(frame.without_fields);
            self.progress.show(export.progress(), self.printed);
        }
        Ok(())
    }

    async fn fill(&mut self, entries: &mut Entries) -> Result<()> {
        while self.wants_more() {
            if self.printed > 0 && !entries.is_ready() {
                self.flush()?;
            }
            while !entries.is_ready() {
                self.progress.show(entries.progress(), self.printed);
                self.warn(entries)?;
                self.copy_export(entries).await?;
                entries.advance().await?;
            }

            // `next` fetches another page if the rest of this one was hidden or discarded.
            let entry = entries.next().await;
            self.warn(entries)?;
            let Some(entry) = entry? else { break };
            self.write(entry, entries.details())?;
        }
        Ok(())
    }

    /// Adds the line of one entry to the output.
    pub(super) fn write(&mut self, mut entry: EntryView, details: &EntryDetails) -> Result<()> {
        self.without_fields += u64::from(details.unevaluated);
        if self.lines.is_some() {
            self.write_line(&entry, details)?;
        } else {
            // People get the most readable identifier.
            entry.actor = details.actor_ids.first().cloned().or(entry.actor);
            if self.table && self.last.is_none() {
                let head = ["TIME", "ACTOR", "ACTION", "SUBJECT", "OUTCOME", "EVENT TIME", "ID"];
                writeln!(self.buffer, "{}", columns(head))?;
            }
            let line = match (self.table, details.incomplete) {
                (true, false) => table_row(&entry),
                (true, true) => table_row(&entry) + "  (incomplete)",
                (false, false) => human_line(&entry),
                (false, true) => incomplete_line(&entry),
            };
            writeln!(self.buffer, "{line}")?;
        }

        self.left -= 1;
        self.printed += 1;
        self.last = Some(entry.cursor());
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }
}
