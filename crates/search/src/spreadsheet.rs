//! CSV cells that a spreadsheet shows as text, and never evaluates.

/// The characters with which a spreadsheet formula can start.
const FORMULA: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Excel spills what exceeds 32,767 UTF-16 code units into new rows. The rest is room for the mark.
const MAX_CELL: usize = 32_000;
const CUT_MARK: &str = " [cut]";

/// The offset at which a cell becomes too long for Excel.
#[must_use]
pub fn excess(text: &str) -> Option<usize> {
    let mut units = 0;
    text.char_indices().find_map(|(at, c)| {
        units += c.len_utf16();
        (units > MAX_CELL).then_some(at)
    })
}

/// Whether a text has the form of an IP address that no spreadsheet converts. Where full stops
/// group thousands, `192.168.100.200` is a number, but `192.0.2.7` is not.
fn is_inert_address(text: &str) -> bool {
    if text.contains(':') {
        return text.bytes().all(|byte| byte.is_ascii_hexdigit() || b":.".contains(&byte))
            && (text.contains("::") || text.matches(':').count() == 7);
    }
    let is_octet =
        |part: &str| (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    let parts = text.split('.');
    parts.clone().all(is_octet)
        && parts.clone().count() == 4
        && parts.skip(1).any(|it| it.len() < 3)
}

/// Escapes a CSV cell. An apostrophe precedes text that a spreadsheet would evaluate or convert,
/// and text that starts with one, so that removing it restores every value.
#[must_use]
pub fn escape(text: &str) -> String {
    let start = text.trim_start();
    let is_formula = start.starts_with(FORMULA) || text.starts_with(['\t', '\r', '\n', '\'']);
    let is_value = (start.contains(|c: char| c.is_ascii_digit())
        && start.chars().all(|c| c.is_ascii_digit() || " .,:/+-eE%$()".contains(c)))
        || ["true", "false"].iter().any(|word| start.eq_ignore_ascii_case(word));
    let guard = if is_formula || (is_value && !is_inert_address(text)) { "'" } else { "" };
    // Where the locale's separator is not a comma, a spreadsheet ignores the quotes, and starts a
    // cell after each of these.
    let mut body = String::with_capacity(guard.len() + text.len());
    for piece in text.split_inclusive([';', '\t', '\r', '\n']) {
        let start = piece.trim_start_matches(|c: char| c == '"' || c.is_whitespace());
        if !body.is_empty() && (piece.starts_with('\'') || start.starts_with(FORMULA)) {
            body.push('\'');
        }
        body.push_str(piece);
    }
    body.insert_str(0, guard);
    body
}

/// Cuts a cell that is too long for Excel, and marks it.
pub fn cut(text: &mut String) {
    if let Some(at) = excess(text) {
        text.replace_range(at.., CUT_MARK);
    }
}

/// Puts a cell in quotes, as RFC 4180 does.
#[must_use]
pub fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
