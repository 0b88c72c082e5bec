//! The one schedule grammar of backups, key rotation and maintenance windows: five cron fields, a
//! macro such as `@daily`, or `@every` with a duration.
//!
//! Times are UTC, because the operator's image has no time zone database.

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// The minimum and maximum of each cron field.
const RANGES: [(u32, u32); 5] = [(0, 59), (0, 23), (1, 31), (1, 12), (0, 6)];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// Parses five cron fields or a macro.
///
/// # Errors
/// If the text is invalid or never fires, such as on the 31st of February.
pub fn cron(text: &str) -> Result<Crontab, cronexpr::Error> {
    let schedule = parse(text)?;
    // Only the error matters: a schedule that never fires has no next time after 1970.
    schedule.find_next(MakeTimestamp::from_second(0)?)?;
    Ok(schedule)
}

/// Returns true if `text` is a well-formed schedule that never fires.
#[must_use]
pub fn never_fires(text: &str) -> bool {
    parse(text).is_ok() && cron(text).is_err()
}

/// Returns the duration of an `@every` schedule, or `None` for any other text.
#[must_use]
pub fn interval(text: &str) -> Option<SignedDuration> {
    let duration = text.trim().strip_prefix("@every ")?.trim_start();
    let duration = match duration.strip_suffix('d') {
        Some(days) => SignedDuration::from_hours(i64::from(days.parse::<u32>().ok()?) * 24),
        None => duration.parse().ok()?,
    };
    duration.is_positive().then_some(duration)
}

/// Returns the first time after `after` at which a cron schedule fires.
#[must_use]
pub fn next(text: &str, after: Timestamp) -> Option<Timestamp> {
    let after = MakeTimestamp::from_millisecond(after.as_millisecond()).ok()?;
    // cronexpr and k8s-openapi depend on different major versions of jiff.
    let next = parse(text).ok()?.find_next(after).ok()?.timestamp();
    Timestamp::from_millisecond(next.as_millisecond()).ok()
}

/// Validates the schedule `text` of the spec's `field`. Returns the error message, with the fix.
#[must_use]
pub fn fault(field: &str, text: &str) -> Option<String> {
    if interval(text).is_some() {
        return None;
    }

    let error = cron(text).err()?;
    Some(if never_fires(text) {
        format!("{field} {text:?} never fires; correct or remove it")
    } else {
        format!(
            "{field} {text:?} is not a valid schedule; write five cron fields such as \"0 3 1 * \
             *\", a macro such as @daily, or an interval such as \"@every 6h\" ({error})"
        )
    })
}

/// Translates `text` to what a CronJob accepts: no 7 for Sunday, and no days in an interval.
///
/// A text that needs no translation is returned unchanged, so that no existing CronJob is updated.
#[must_use]
pub fn for_cron_job(text: &str) -> String {
    let trimmed = text.trim();
    if trimmed.starts_with('@') {
        let days = if trimmed.ends_with('d') { interval(text) } else { None };
        let hours = days.map(|days| format!("@every {}h", days.as_hours()));
        return hours.unwrap_or_else(|| trimmed.split_whitespace().collect::<Vec<_>>().join(" "));
    }

    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekdays] = fields[..] else { return text.to_owned() };
    let items = weekdays.split(',').map(|item| up_to_sunday(item).unwrap_or(item.to_owned()));
    let translated = items.collect::<Vec<_>>().join(",");
    if translated == weekdays {
        return text.to_owned();
    }
    format!("{minute} {hour} {day} {month} {translated}")
}

/// Expands a weekday, or a range of weekdays, that ends on Sunday as day 7: `5-7` becomes `5,6,0`.
/// Returns `None` for any other item, which needs no translation.
fn up_to_sunday(item: &str) -> Option<String> {
    let number = |day: &str| {
        let named = WEEKDAYS.iter().position(|name| name.eq_ignore_ascii_case(day));
        named.or_else(|| day.parse().ok())
    };
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = number(first)?;
    let last = number(last)?;
    let step = step.parse().ok().filter(|step| *step > 0)?;

    let days = (first..=7).step_by(step).map(|day| (day % 7).to_string());
    // Sunday is both 0 and 7. A range such as `sat-sun` wraps around to 0, but 0 alone is valid.
    let wraps_to_sunday = last == 0 && first > 0;
    let ends_on_sunday = first <= 7 && (last == 7 || wraps_to_sunday);
    ends_on_sunday.then(|| days.collect::<Vec<_>>().join(","))
}

/// Parses five cron fields or a macro, without checking that the schedule ever fires.
fn parse(text: &str) -> Result<Crontab, cronexpr::Error> {
    // Rewrite what a CronJob accepts into plain fields for the parser. `?` means the same as `*`.
    let text = for_cron_job(text).replace('?', "*").to_ascii_uppercase();
    let fields = match text.as_str() {
        "@YEARLY" | "@ANNUALLY" => "0 0 1 1 *",
        "@MONTHLY" => "0 0 1 * *",
        "@WEEKLY" => "0 0 * * 0",
        "@DAILY" | "@MIDNIGHT" => "0 0 * * *",
        "@HOURLY" => "0 * * * *",
        fields => fields,
    };
    let fields = fields.split_whitespace().enumerate().map(|(i, field)| match RANGES.get(i) {
        Some(range) => {
            let items = field.split(',').map(|item| without_long_step(item, *range));
            items.collect::<Vec<_>>().join(",")
        }
        None => field.to_owned(),
    });

    let mut options = ParseOptions::default();
    options.fallback_timezone_option = FallbackTimezoneOption::UTC;
    cronexpr::parse_crontab_with(&fields.collect::<Vec<_>>().join(" "), options)
}

/// Replaces an item whose step exceeds the field's range, such as `*/60`, with the only value that
/// it selects. A CronJob accepts such a step, but the parser does not.
fn without_long_step(item: &str, (min, max): (u32, u32)) -> String {
    match item.split_once('/') {
        Some((range, step)) if step.parse::<u32>().is_ok_and(|step| step > max) => {
            range.split('-').next().unwrap_or(range).replace('*', &min.to_string())
        }
        _ => item.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn every_form_of_the_grammar_fires_at_its_time() {
        // A Wednesday.
        let now = "2026-04-01T12:30:00Z".parse().unwrap();
        for (text, expected) in [
            ("@monthly", "2026-05-01T00:00:00Z"),
            (" 00 02 ? jan,jul mon-fri ", "2026-07-01T02:00:00Z"),
            ("0 2 * * 7", "2026-04-05T02:00:00Z"),
            ("0 2 * * sun-tue", "2026-04-05T02:00:00Z"),
            ("0 2 * * 0-6", "2026-04-02T02:00:00Z"),
            ("0 2 * * sat-sun", "2026-04-04T02:00:00Z"),
            ("*/60 */24 * * *", "2026-04-02T00:00:00Z"),
            ("0 3 L * * UTC", "2026-04-30T03:00:00Z"),
        ] {
            assert_eq!(fault("field", text), None);
            assert_eq!(next(text, now).unwrap().to_string(), expected, "{text}");
        }
        for (text, minutes) in [("@every 1h30m", 90), ("@every 1.5h", 90), ("@every 2d", 2880)] {
            assert_eq!(fault("field", text), None);
            assert_eq!(interval(text), Some(SignedDuration::from_mins(minutes)));
        }
    }

    #[test]
    fn cron_job_gets_only_what_kubernetes_parses() {
        for (text, expected) in [
            (" 0 2 * * mon-fri", " 0 2 * * mon-fri"),
            ("0 2 * * sun", "0 2 * * sun"),
            ("@every 6h", "@every 6h"),
            ("0 2 * * 7", "0 2 * * 0"),
            ("0 2 * * 1,5-7", "0 2 * * 1,5,6,0"),
            ("0 2 * * 1-7/2", "0 2 * * 1,3,5,0"),
            (" @daily ", "@daily"),
            ("@every 1d", "@every 24h"),
        ] {
            assert_eq!(for_cron_job(text), expected);
        }
    }

    #[test]
    fn invalid_schedule_is_reported_with_its_field() {
        assert_eq!(fault("field", "0 3 29 2 *"), None, "it fires in leap years");
        assert!(fault("field", "0 3 31 2 *").unwrap().contains("never fires"));
        for bad in ["", "every day", "61 3 1 * *", "0 3 1 * * Nowhere/Town", "@every 0s"] {
            assert!(fault("spec.x", bad).unwrap().starts_with("spec.x"), "{bad:?}");
        }
    }
}
