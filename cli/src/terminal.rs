//! Keeps what events contain from controlling the reader's terminal. Files and pipes get the bytes.

use cretoai_args::text::is_control;
use std::io::{self, BufRead, IsTerminal, Write};

/// Escapes control characters as JSON does, so that JSON keeps its meaning. Tabs and line ends stay.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut shown = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            let is_layout = matches!(character, '\t' | '\n')
                || (character == '\r' && characters.peek() == Some(&'\n'));
            if is_control(character) && !is_layout {
                shown += &format!("\\u{:04x}", u32::from(character));
            } else {
                shown.push(character);
            }
        }
        // A terminal may take a single byte such as 0x9b for the start of a sequence.
        shown.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    shown
}

/// Writes whole characters, and escapes them if `out` is a terminal.
pub(crate) fn write(out: &mut (impl Write + IsTerminal), bytes: &[u8]) -> io::Result<()> {
    if out.is_terminal() { out.write_all(escaped(bytes).as_bytes()) } else { out.write_all(bytes) }
}

/// As [`write`], for all of a stream.
pub(crate) fn copy(mut input: impl BufRead, out: &mut (impl Write + IsTerminal)) -> io::Result<()> {
    if !out.is_terminal() {
        io::copy(&mut input, out)?;
    }
    let mut line = Vec::new();
    while input.read_until(b'\n', &mut line)? > 0 {
        write(out, &std::mem::take(&mut line))?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_are_escaped_and_line_ends_stay() {
        let text = "\"\u{1b}[2J\u{7}\u{9b}\u{7f}\u{202e}a\rb\tä\"\r\n";
        let expected = "\"\\u001b[2J\\u0007\\u009b\\u007f\\u202ea\\u000db\tä\"\r\n";
        assert_eq!(super::escaped(text.as_bytes()), expected);
        assert_eq!(super::escaped(b"a\x9b2J\n"), "a\\x9b2J\n");
    }
}
