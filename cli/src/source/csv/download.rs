//! The CSV files that consoles download. Each departs from a regular table in a known way, which is
//! no reason to doubt the file.

/// The columns of Event Viewer after the first, which is `Keywords` or `Level`.
const EVENT_VIEWER_COLUMNS: [&str; 4] = ["Date and Time", "Source", "Event ID", "Task Category"];

/// The console that has written a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Download {
    CloudTrail,
    Entra,
    EventViewer,
    Sentinel,
}

impl Download {
    /// Recognizes a console by the names in its header.
    pub(super) fn detect(names: &[String]) -> Option<Self> {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if EVENT_VIEWER_COLUMNS[..3].iter().all(|name| has(name)) {
            Some(Self::EventViewer)
        } else if has("Date (UTC)") && ["Request ID", "Username", "Activity"].into_iter().any(has) {
            Some(Self::Entra)
        } else if has("Event name") && has("Event time") {
            Some(Self::CloudTrail)
        } else if has("TimeGenerated [UTC]") || has("TimeGenerated [Local Time]") {
            Some(Self::Sentinel)
        } else {
            None
        }
    }

    /// Returns the column that has values but no name. Event Viewer puts the message there.
    pub(super) fn unnamed_column(self, names: &[String]) -> Option<usize> {
        let column = 1 + EVENT_VIEWER_COLUMNS.len();
        (self == Self::EventViewer && *names.get(1..column)? == EVENT_VIEWER_COLUMNS)
            .then_some(column)
    }

    /// Numbers the names that a header repeats. Entra's sign-ins have `Incoming token type` twice.
    pub(super) fn member_names(self, names: &[String]) -> Vec<String> {
        let numbered = |(column, name): (usize, &String)| match names[..column]
            .iter()
            .filter(|earlier| *earlier == name)
            .count()
        {
            count if count > 0 && self == Self::Entra && !name.is_empty() => {
                format!("{name} ({})", count + 1)
            }
            _ => name.clone(),
        };
        names.iter().enumerate().map(numbered).collect()
    }
}
