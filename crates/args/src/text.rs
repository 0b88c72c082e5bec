//! Keeps text that comes from users, files and servers from acting on a terminal or in a shell.

use os_display::Quoted;
use std::path::Path;

/// Whether a character could control a terminal, or reorder the text that it shows.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes all control characters, so that the text stays within one line.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Escapes the control characters of a message that may have several lines.
///
/// All lines but the first are indented. A line break in a file's name therefore cannot start what
/// looks like another message.
#[must_use]
pub fn message(text: &str) -> String {
    let is_indented = |line: &str| line.is_empty() || line.starts_with(' ');
    // The lines move together, because one may point at a column of another.
    let separator = if text.split('\n').skip(1).all(is_indented) { "\n" } else { "\n  " };
    let lines: Vec<String> = text.split('\n').map(printable).collect();
    lines.join(separator)
}

/// Quotes a word of a command that the user may paste into a POSIX shell. A plain word stays as it
/// is.
#[must_use]
pub fn shell_word(word: &str) -> String {
    Quoted::unix(word).force(false).to_string()
}

/// As [`shell_word`], for a path.
#[must_use]
pub fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn message_keeps_its_lines_but_none_can_pass_for_another_message() {
        assert_eq!(message("a\u{1b}[2J\nerror: b\r"), "a\\u{1b}[2J\n  error: b\\r");
        assert_eq!(message("mistake\n  query\n    ^"), "mistake\n  query\n    ^");
    }

    #[cfg(unix)]
    #[test]
    fn shell_reads_a_quoted_word_as_it_was() {
        for word in ["", "a b", "it's $HOME", "`true`;$(true)", "~", "#", "*", "a\n\u{1b}[2J", "ä!"]
        {
            let quoted = shell_word(word);
            assert!(!quoted.contains(is_control), "{quoted:?}");

            let script = format!("printf %s. {quoted}");
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{word}."));
        }
        assert_eq!(shell_word("https://a:1/b-c_d.e"), "https://a:1/b-c_d.e");
    }
}
