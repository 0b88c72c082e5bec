//! The warnings and the advice of a response, in JSON members and in headers.
//!
//! The two must never mix. A *warning* says that entries (stored log events) may be missing from a
//! result, and programs that write reports treat it as an error. *Advice* says that a complete
//! result may answer another question than the one that was meant. For example, the search
//! `actor:ada` gets advice once some event mentions Ada in another member. As a warning, that would
//! fail a correct report on the day of that event.

use axum::response::AppendHeaders;
use cretoai_client::encoded;
use cretoai_entry::Counts;
use cretoai_search::Notice;
use serde::Serialize;

/// The longest text in a header. Percent-encoding may triple a text, there are two texts, and
/// proxies allow 4 KiB for all headers.
const MAX_HEADER_TEXT_BYTES: usize = 500;

/// The warnings and the advice about the result of a search.
#[derive(Default)]
pub(crate) struct Notices {
    pub(crate) warnings: Vec<Notice>,
    pub(crate) advice: Vec<Notice>,
}

/// The members that [`Notices`] adds to a JSON response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NoticeMembers {
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warning_codes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice_codes: Vec<String>,
}

/// Joins the messages of several notices into one text.
pub(crate) fn joined(notices: &[Notice]) -> Option<String> {
    let messages = notices.iter().map(|notice| notice.message.clone());
    messages.reduce(|text, next| format!("{text}; also, {next}"))
}

/// Lists each code once, in the order of the messages.
fn codes(notices: &[Notice]) -> Vec<String> {
    let mut codes = Vec::new();
    for code in notices.iter().map(|notice| notice.code.to_owned()) {
        if !codes.contains(&code) {
            codes.push(code);
        }
    }
    codes
}

impl Notices {
    /// Returns the members to flatten into a JSON response.
    pub(crate) fn members(&self) -> NoticeMembers {
        NoticeMembers {
            warning: joined(&self.warnings),
            warning_codes: codes(&self.warnings),
            advice: joined(&self.advice),
            advice_codes: codes(&self.advice),
        }
    }

    /// Copies the notices into a count's response, whose type has fields for them.
    pub(crate) fn assign_to(&self, counts: &mut Counts) {
        let NoticeMembers { warning, warning_codes, advice, advice_codes } = self.members();
        counts.warning = warning;
        counts.warning_codes = warning_codes;
        counts.advice = advice;
        counts.advice_codes = advice_codes;
    }

    /// Returns the notices as headers, for an export, whose body cannot hold them.
    pub(crate) fn headers(&self) -> AppendHeaders<Vec<(&'static str, String)>> {
        let mut headers = Vec::new();
        for (text_header, codes_header, notices) in [
            ("x-creto-warning", "x-creto-warning-codes", &self.warnings),
            ("x-creto-advice", "x-creto-advice-codes", &self.advice),
        ] {
            if let Some(text) = joined(notices) {
                let text = &text[..text.floor_char_boundary(MAX_HEADER_TEXT_BYTES)];
                headers.push((text_header, encoded(text).to_string()));
                headers.push((codes_header, codes(notices).join(",")));
            }
        }
        AppendHeaders(headers)
    }
}
