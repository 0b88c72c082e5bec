//! `cretoai submit --lines`: each line of a file or a pipe becomes an entry.

use crate::{print, search::output::printable};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Client, encoded, with_topic_parameter};
use cretoai_entry::{IntakeResult, json};
use cretoai_intake::{Encoding, WideEncoding};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};
use tokio::sync::mpsc;

const MAX_LINE_BYTES: usize = 16 << 20;
const BATCH_LINES: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
const JSON_LINES: &str = "application/x-ndjson";

/// Consecutive lines of one media type.
#[derive(Debug, Default, PartialEq, Eq)]
struct Batch {
    content_type: &'static str,
    body: Vec<u8>,
    /// The number of its last line in the input.
    last: usize,
}

fn content_type(line: &[u8]) -> &'static str {
    let is_object = line.trim_ascii_start().starts_with(b"{") && json::is_valid(line);
    if is_object { JSON_LINES } else { "text/plain" }
}

/// Why a line that is stored as text may not be what its writer meant.
fn doubt(line: &[u8]) -> Option<&'static str> {
    let line = line.trim_ascii();
    if line.contains(&b'\r') {
        return Some("contains a carriage return; only LF and CRLF end a line");
    }
    if str::from_utf8(line).is_err() {
        return Some("is not UTF-8");
    }
    (line.starts_with(b"{") || line.starts_with(b"[{") || line == b"[")
        .then_some("is not a JSON object on one line")
}

/// Turns CR into LF.
struct CarriageReturns<R>(R);

impl<R: Read> Read for CarriageReturns<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.0.read(buffer)?;
        buffer[..size].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        Ok(size)
    }
}

/// The input in an ASCII-compatible encoding, with LF or CRLF after each line.
fn normalized(input: Box<dyn Read>) -> Result<BufReader<Box<dyn Read>>> {
    let buffered = |input: Box<dyn Read>| BufReader::with_capacity(BATCH_BYTES, input);
    let mut input = buffered(input);
    let start = input.fill_buf()?;
    let is_archive = [&b"PK\x03\x04"[..], b"\xfd7zXZ\0", b"BZh91AY&SY"]
        .iter()
        .any(|magic| start.starts_with(magic));
    ensure!(
        !is_archive && Encoding::detect(start).is_none(),
        "the input is compressed or a spreadsheet; decompress it, export it as text, or \
         use `cretoai import`"
    );
    if let Some(wide) = WideEncoding::detect(start) {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        input = buffered(Box::new(io::Cursor::new(wide.to_utf8(&bytes))));
    }
    if input.fill_buf()?.starts_with(b"\xef\xbb\xbf") {
        input.consume(3);
    }
    // A pipe may deliver the first line in pieces.
    let mut first = Vec::new();
    input.by_ref().take(BATCH_BYTES as u64).read_until(b'\n', &mut first)?;
    let has_only_cr = !first.ends_with(b"\n") && first.trim_ascii().contains(&b'\r');
    // The rest of the buffer stays with it, so that the first batch is not cut short.
    first.extend_from_slice(input.buffer());
    let input = buffered(Box::new(io::Cursor::new(first).chain(input.into_inner())));
    Ok(if has_only_cr { buffered(Box::new(CarriageReturns(input))) } else { input })
}

/// Cuts the input into batches, until `send` returns false. A batch also ends where the input
/// pauses, so that a line from a pipe does not wait for the next one.
fn batches(input: Box<dyn Read>, mut send: impl FnMut(Batch) -> bool) -> Result<()> {
    let mut input = normalized(input)?;
    let (mut batch, mut count, mut has_warned) = (Batch::default(), 0, false);
    let mut number = 1;
    loop {
        let mut line = Vec::new();
        if input.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        let is_cut = line.len() > MAX_LINE_BYTES && !line.ends_with(b"\n");
        if is_cut {
            eprintln!("cretoai: line {number} exceeds 16 MiB; it continues in the next entry");
        }
        let last = number - usize::from(is_cut);
        if !matches!(line.as_slice(), b"\n" | b"\r\n") {
            let content_type = content_type(&line);
            if let Some(why) = doubt(&line).filter(|_| content_type != JSON_LINES && !has_warned) {
                eprintln!(
                    "cretoai: line {number} {why}; such lines are stored as plain text, and \
                     `cretoai import` reads other formats"
                );
                has_warned = true;
            }
            if count > 0 && content_type != batch.content_type {
                count = 0;
                if !send(std::mem::take(&mut batch)) {
                    break;
                }
            }
            batch.body.extend(line);
            (batch.content_type, batch.last, count) = (content_type, last, count + 1);
        }
        number = last + 1;
        if is_cut || count == BATCH_LINES || (count > 0 && !input.buffer().contains(&b'\n')) {
            count = 0;
            if !send(std::mem::take(&mut batch)) {
                break;
            }
        }
    }
    Ok(())
}

pub(crate) async fn run(
    client: &Client,
    file: &Path,
    topic: &str,
    subject: Option<&str>,
    json: bool,
) -> Result<()> {
    let subject = subject.map(|subject| format!("?subject={}", encoded(subject)));
    let path = format!("/v1/intake/{}{}", encoded(topic), subject.unwrap_or_default());
    let path = with_topic_parameter(&path, topic);
    let reading = format!("reading {}", file.display());
    let input: Box<dyn Read + Send> = if file == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).context(reading.clone())?)
    };
    let (sender, mut receiver) = mpsc::channel(1);
    // Not a blocking task: the runtime would wait for a read of the standard input when it ends.
    std::thread::spawn(move || {
        if let Err(error) = batches(input, |batch| sender.blocking_send(Ok(batch)).is_ok()) {
            drop(sender.blocking_send(Err(error.context(reading))));
        }
    });
    let (mut entries, mut last, mut has_warned) = (0, 0, false);
    while let Some(batch) = receiver.recv().await {
        let stored = async {
            let Batch { content_type, body, last } = batch?;
            // Between line feeds, no line is taken for a byte order mark or a file's signature.
            let body = [b"\n", &body[..], b"\n"].concat();
            let result: IntakeResult =
                client.post(&path, content_type, body.into()).await?.json()?;
            if let Some(warning) = result.warning.filter(|_| !has_warned) {
                eprintln!("cretoai: warning: {}", printable(&warning));
                has_warned = true;
            }
            anyhow::Ok((entries + result.entries, last))
        };
        let stored = stored.await;
        (entries, last) = stored.with_context(|| match last {
            0 => "no line is known to be final".to_owned(),
            _ => format!("lines 1 to {last} are final; resume at line {}", last + 1),
        })?;
    }
    let text = match entries {
        _ if json => serde_json::to_string(&IntakeResult { entries, ..IntakeResult::default() })?,
        1 => "1 entry is final".to_owned(),
        _ => format!("{entries} entries are final"),
    };
    print(format!("{text}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn cut(input: Vec<u8>) -> Vec<(&'static str, String, usize)> {
        let mut all = Vec::new();
        let keep = |batch: Batch| {
            all.push((batch.content_type, String::from_utf8(batch.body).unwrap(), batch.last));
            true
        };
        batches(Box::new(io::Cursor::new(input)), keep).unwrap();
        all
    }

    #[test]
    fn lines_are_batched_by_type_in_any_unicode_encoding() {
        let text = "\u{feff}{}\r\n\r\n{\"a\":1}\r\n{ä\r\nlast";
        let expected = [
            (JSON_LINES, "{}\r\n{\"a\":1}\r\n".to_owned(), 3),
            ("text/plain", "{ä\r\n".to_owned(), 4),
            ("text/plain", "last".to_owned(), 5),
        ];
        assert_eq!(cut(text.into()), expected);
        assert_eq!(cut(text.encode_utf16().flat_map(u16::to_le_bytes).collect()), expected);
    }

    #[test]
    fn broken_json_and_bare_carriage_returns_are_doubted() {
        for line in ["{\"a\":1,}\n", "[\n", "a\rb\r"] {
            assert!(doubt(line.as_bytes()).is_some(), "{line}");
        }
        assert_eq!(doubt(b"[info] started\r\n"), None);
    }

    #[test]
    fn odd_line_costs_no_other_line() {
        let long = vec![b'x'; MAX_LINE_BYTES + 9];
        for odd in [&b"\xff\xfeodd"[..], b"\x1f\x8bodd", b"{\"a\":\"\xe4\"}", &long] {
            let (input, mut sent, mut last) = ([odd, b"\n{}\nend\n"].concat(), Vec::new(), 0);
            let keep = |batch: Batch| {
                sent.extend(batch.body);
                last = batch.last;
                true
            };
            batches(Box::new(io::Cursor::new(input.clone())), keep).unwrap();
            assert!(sent == input && last == 3);
        }
    }

    #[test]
    fn carriage_returns_end_the_lines_of_a_file_without_line_feeds() {
        assert_eq!(cut("a\rb\r".into()), [("text/plain", "a\nb\n".to_owned(), 2)]);
    }

    #[test]
    fn carriage_return_in_a_partly_read_line_stays() {
        let input = Box::new(b"10%\r20%".chain(&b"\na\rb\n"[..]));
        assert_eq!(io::read_to_string(normalized(input).unwrap()).unwrap(), "10%\r20%\na\rb\n");
    }

    #[test]
    fn long_input_is_cut_into_full_batches() {
        let lasts: Vec<usize> = cut("x\n".repeat(2_001).into()).iter().map(|it| it.2).collect();
        assert_eq!(lasts, [1_000, 2_000, 2_001]);
    }
}
