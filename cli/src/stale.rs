//! Tells the user how old the result of a read with `--stale` is.

use cretoai_args::text::printable;
use cretoai_client::Client;
use jiff::{SignedDuration, Timestamp};

/// Prints the age, if a server was not current. Every command ends with this.
pub(crate) fn report(client: &Client) {
    if let Some(since) = client.stale_since() {
        eprintln!("cretoai: {}", describe(&since, Timestamp::now()));
    }
}

fn describe(since: &str, now: Timestamp) -> String {
    let age = match since.parse::<Timestamp>() {
        Ok(time) => {
            let seconds = now.duration_since(time).as_secs().max(0);
            format!(" ({:#} ago)", SignedDuration::from_secs(seconds))
        }
        Err(_) => String::new(),
    };
    format!("this is a stale read: what happened after {}{age} may be missing", printable(since))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn stale_read_names_its_time_and_its_age() {
        let text =
            super::describe("2026-03-01T10:00:00Z", "2026-03-01T11:30:05.4Z".parse().unwrap());
        assert!(text.contains("after 2026-03-01T10:00:00Z (1h 30m 5s ago)"), "{text}");
    }
}
