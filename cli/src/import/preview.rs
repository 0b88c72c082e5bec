//! What an import shows before it writes.

use super::{census::Census, plan::File, secrets::masked};
use crate::{
    fields::{table_head, table_row},
    search::output::printable,
    source::discard_warning,
};
use cretoai_args::text::shell_word;

/// Files of one format and source share a paragraph, and at most so many are shown.
const PARAGRAPHS: usize = 10;

/// The numbers of all events, and of those that are not known to be final.
pub(super) fn totals<'a>(files: impl IntoIterator<Item = &'a File>) -> (u64, u64) {
    let add = |(all, new), file: &File| (all + file.fingerprint.count, new + file.new);
    files.into_iter().fold((0, 0), add)
}

fn paragraph(files: &[&File]) -> String {
    let ((events, new), first) = (totals(files.iter().copied()), files[0]);
    let others = match files.len() - 1 {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let name = printable(&first.input.name);
    let mut text = format!("{name}{others}: {}; {events} events, {new} new\n", first.description);
    if !first.sample.is_empty() {
        let rows = std::iter::once(table_head()).chain(first.sample.iter().map(table_row));
        text.extend(rows.map(|row| format!("  {}", masked(&row))));
    }
    let census = Census::sum(files.iter().map(|file| &file.census));
    text.extend(census.describe(events).filter(|_| new > 0).map(|line| format!("  {line}.\n")));
    let noted = files.iter().find(|file| file.census.time_note.is_some());
    if let Some((file, note)) = noted.zip(census.time_note.as_ref()) {
        text += &format!("  Note: in {}, {note}.\n", printable(&file.input.name));
    } else if let Some(file) = files.iter().find(|file| file.census.untimed() > 0) {
        text += &format!(
            "  Note: no known format finds the time of some events; try `cretoai fields {} \
             --profile YOURS`.\n",
            shell_word(&file.input.name)
        );
    }
    text
}

/// What the import has concluded about a file, and the user may know better.
fn notes(file: &File) -> impl Iterator<Item = String> {
    let renamed = file.renamed_from.as_ref().map(|path| {
        format!(
            "is taken for {} under a new name, so its first {} events are left out; if they are \
             new, pass a new --journal and --accept repeats",
            printable(path),
            file.next
        )
    });
    let completed = file.completes.map(|_| {
        format!("had only a part of its event {} imported; it is now stored whole", file.next + 1)
    });
    let stored = (!file.stored.is_empty()).then(|| {
        format!("has {} events that are stored already, or in an earlier file", file.stored.len())
    });
    let notes = [renamed, completed, stored].into_iter().flatten();
    notes.map(|note| format!("{} {note}.\n", printable(&file.input.name)))
}

pub(super) fn text(files: &[File]) -> String {
    let profile = |file: &File| file.sample.first().map(|fields| fields.profile.clone());
    let mut groups: Vec<Vec<&File>> = Vec::new();
    for file in files.iter().filter(|file| file.copy_of.is_none()) {
        let is_like = |other: &File| {
            other.description == file.description
                && (file.sample.is_empty() || profile(other) == profile(file))
        };
        match groups.iter_mut().find(|group| is_like(group[0])) {
            Some(group) => group.push(file),
            None => groups.push(vec![file]),
        }
    }
    let mut text: String = groups.iter().take(PARAGRAPHS).map(|group| paragraph(group)).collect();
    if groups.len() > PARAGRAPHS {
        text += &format!("{} more kinds of files are not shown.\n", groups.len() - PARAGRAPHS);
        let rest = groups[PARAGRAPHS..].concat();
        let census = Census::sum(rest.iter().map(|file| &file.census));
        text.extend(census.describe(totals(rest).0).map(|line| format!("  {line}.\n")));
    }
    text.extend(files.iter().flat_map(notes));
    let copies = files.iter().filter(|file| file.copy_of.is_some()).count();
    if copies > 0 {
        text += &format!("{copies} files are copies, and are left out.\n");
    }
    let (events, new) = totals(files);
    text + &format!("In all: {} files, {events} events, {new} new.\n", files.len())
}

/// Says how many events are stored again, left out as hidden, or published again, which
/// members are discarded, and which list is not split.
pub(super) fn warnings(files: &[File]) -> impl Iterator<Item = String> {
    let warning = |count: fn(&File) -> u64, fate: &str| {
        let mut affected = files.iter().filter(|file| count(file) > 0);
        let name = printable(&affected.next()?.input.name);
        let others = match affected.count() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        Some(format!("{} events of {name}{others} {fate}", files.iter().map(count).sum::<u64>()))
    };
    let repeated = "equal earlier ones, and are stored again; --skip-stored leaves them out";
    let hidden = "equal hidden ones, and are left out; --accept hidden publishes them";
    let all = [
        warning(|file| file.repeats, repeated),
        warning(|file| file.hidden.len() as u64, hidden),
        warning(|file| file.published, "equal hidden ones, and are published again"),
    ];
    let mut discards = files.iter().filter(|file| file.has_candidates());
    let discard = discards.find_map(|file| discard_warning(&file.input.name, &file.discarded));
    let unsplit = files.iter().filter(|file| file.has_candidates()).find_map(|file| {
        let (name, pointer) =
            (printable(&file.input.name), shell_word(file.unsplit_list.as_ref()?));
        Some(format!(
            "each document of {name} becomes one entry with its list at {pointer}; if that \
             list holds events, pass --events {pointer}"
        ))
    });
    all.into_iter().chain([discard, unsplit]).flatten()
}
