//! CEL rules that several fields share, and ratcheting for rules that stored objects may violate.

use kube::core::Rule;

/// Returns a rule that also accepts an unchanged value, so that a stored object stays writable.
///
/// The API server's own ratcheting is not enough: older versions do not apply it to the status
/// subresource, so the operator could no longer write the status of such an object.
pub(crate) fn ratcheted(rule: &str, message: &str) -> Rule {
    Rule::new(format!("({rule}) || (oldSelf.hasValue() && oldSelf.value() == self)"))
        .optional_old_self(true)
        .message(message)
}

/// Returns the pattern of schedules: five cron fields, a macro, or `@every` with a duration.
fn schedule_pattern() -> String {
    // One value of each field: minute, hour, day of the month, month and weekday.
    let values = [
        "0*[0-5]?[0-9]",
        "0*(1?[0-9]|2[0-3])",
        "0*([1-9]|[12][0-9]|3[01])",
        "(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)",
        "(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)",
    ];
    let fields = values.map(|value| {
        // A field is a list of items. An item is a wildcard, a value or a range, with an optional
        // step.
        let item = format!("([*?]|{value}(-{value})?)(/0*[1-9][0-9]*)?");
        format!("{item}(,{item})*")
    });
    format!(
        "^[[:space:]]*((?i:{})|@(yearly|annually|monthly|weekly|daily|midnight|hourly)|\
         @every +([1-9][0-9]*d|([0-9]+([.][0-9]+)?(h|m|s|ms))+))[[:space:]]*$",
        fields.join("[[:space:]]+")
    )
}

fn schedule_message(field: &str) -> String {
    format!(
        "{field} must be five cron fields (minute, hour, day, month, weekday) such as '0 2 * * *', \
         a macro such as @daily, or an interval such as '@every 6h'; seconds, years and CRON_TZ= \
         are not supported"
    )
}

/// Returns the rule for a schedule in `field`.
pub(crate) fn schedule(field: &str) -> Rule {
    ratcheted(&format!("self.matches('{}')", schedule_pattern()), &schedule_message(field))
}

/// Returns the rule for the schedule of key rotation. Beyond [`schedule`], it accepts what stored
/// specs from before 0.2.0 may have: `L`, `W` or `#` in the day fields, and a trailing `UTC`.
///
/// Ratcheting is not enough here: a restore creates a new object from the spec in a recovery file.
pub(crate) fn rotation_schedule() -> Rule {
    let rule = format!(
        "self.matches('{}') || self.matches('^ *([^ =]+ +){{5}}UTC *$') || \
         self.matches('^ *([^ =]+ +){{2}}([^ ]*[LW][^ ]* +[^ ]+ +[^ ]+|\
         [^ ]+ +[^ ]+ +[^ ]*[L#][^ ]*) *$')",
        schedule_pattern()
    );
    ratcheted(&rule, &schedule_message("spec.keys.rotation.schedule"))
}

/// Returns the rule for the start of a maintenance window. An interval has no fixed start.
pub(crate) fn window_schedule() -> Rule {
    Rule::new(format!("self.matches('{}') && !self.contains('@every')", schedule_pattern()))
        .message(
            "spec.maintenanceWindows[].schedule must be five cron fields (minute, hour, day, \
             month, weekday) such as '0 2 * * sat', or a macro such as @weekly",
        )
}

/// Returns the rule that rejects less than 1M of memory in the requests or limits in `field`.
/// That is a mistaken unit: `512m` is half a byte, and `512` is 512 bytes.
///
/// A quantity may be an integer or a string, so the rule has a branch for each. Both let zero pass,
/// and text that is no quantity is left to the schema's pattern.
pub(crate) fn memory(field: &str) -> Rule {
    ratcheted(
        // Unlike `self.memory`, an index has a size that the API server's cost estimate knows.
        "!('memory' in self) || (type(self['memory']) == int ? \
         self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || \
         !quantity(self['memory']).isGreaterThan(quantity('0')) || \
         !quantity(self['memory']).isLessThan(quantity('1M')))",
        &format!("{field}.memory is less than 1M ('m' means milli); add a unit, such as 512Mi"),
    )
}

/// Returns the rule for further labels in `field`.
pub(crate) fn labels(field: &str) -> Rule {
    Rule::new(
        "self.all(key, !key.startsWith('cretoai.io/') && !(key in ['app.kubernetes.io/name', \
         'app.kubernetes.io/instance', 'app.kubernetes.io/component', \
         'app.kubernetes.io/managed-by']))",
    )
    .message(
        format!(
            "{field} must not have cretoai.io/* or app.kubernetes.io/name, instance, component or \
         managed-by, which the operator sets; use a prefix of your own"
        )
        .as_str(),
    )
}

/// Returns the rule for further annotations in `field`.
pub(crate) fn annotations(field: &str) -> Rule {
    let message = format!("{field} must not have cretoai.io/*; use a prefix of your own");
    Rule::new("self.all(key, !key.startsWith('cretoai.io/'))").message(message.as_str())
}
