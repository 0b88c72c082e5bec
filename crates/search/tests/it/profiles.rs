//! The shipped profiles on samples, and a server's own.
//!
//! The samples are made up, in the shape of each source, and model-labelled. Each event is followed
//! by `PROFILE | ACTORS | ACTION | RESULT | TARGET | ADDRESS | TIME`. A star marks the `actor` if
//! it is not the first identifier, and `as` names an `outcome` that differs from the result.

use cretoai_intake::profile::{FALLBACK_PROFILE, Profile, RESPELLED_PROFILE, SHIPPED_PROFILES};
use cretoai_search::{Fields, Mapping, SUMMARY_FORMAT};
use serde_json::json;
use std::sync::Arc;

const NOON_MS: u64 = 1_709_294_400_000;

pub fn samples() -> Vec<(&'static str, &'static str)> {
    let files = [
        include_str!("samples/cloud.txt"),
        include_str!("samples/services.txt"),
        include_str!("samples/hosts.txt"),
    ];
    let lines = files.into_iter().flat_map(str::lines);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    lines.chunks(2).map(|pair| (pair[0], pair[1])).collect()
}

fn derive(event: &str, own: &str) -> Fields {
    let profiles = if own.is_empty() { Vec::new() } else { Profile::from_yaml(own).unwrap() };
    let profiles: Vec<_> = profiles.into_iter().map(Arc::new).collect();
    let mapping = Mapping { rules: &[], profiles: &profiles };
    Fields::of_event("audit", "", event.as_bytes(), NOON_MS, mapping)
}

fn row(fields: Fields) -> String {
    let mark = |(at, id): (usize, &String)| {
        if at > 0 && fields.actor.as_ref() == Some(id) { format!("*{id}") } else { id.clone() }
    };
    let actors: Vec<_> = fields.actor_ids.iter().enumerate().map(mark).collect();
    let result = match fields.outcome.as_deref() {
        outcome if outcome == fields.result => fields.result.map(String::from),
        outcome => Some(format!("{} as {}", fields.result.unwrap_or("-"), outcome.unwrap())),
    };
    let time = fields.time_ms.map(|ms| if ms == NOON_MS { "noon".into() } else { ms.to_string() });
    let actors = fields.actor.map(|_| actors.join(","));
    let cells =
        [fields.profile, actors, fields.action, result, fields.target, fields.address, time];
    cells.map(|cell| cell.unwrap_or_else(|| "-".into())).join(" | ")
}

#[test]
fn event_that_only_resembles_a_source_keeps_its_own_fields() {
    for (event, actor, outcome) in [
        (
            r#"{"eventName":"login","userIdentity":{"id":"a"},"outcome":"failure"}"#,
            None,
            Some("failure"),
        ),
        (r#"{"realmId":"1","type":"pay","time":1,"status":"failure"}"#, None, Some("failure")),
        (
            r#"{"@timestamp":1,"org":"acme","action":"refund","actor":{"name":"ada"}}"#,
            Some("ada"),
            None,
        ),
        (r#"{"eventType":"post","published":true,"actor":"ada"}"#, Some("ada"), None),
        (r#"{"event":"user.deleted","data":{"username":"bob"}}"#, None, None),
    ] {
        let fields = derive(event, "");
        assert_eq!(
            (fields.actor.as_deref(), fields.outcome.as_deref()),
            (actor, outcome),
            "{event}"
        );
    }
}

#[test]
fn each_sample_has_its_fields_and_each_profile_a_sample() {
    let derived = samples().into_iter().map(|(event, expected)| (row(derive(event, "")), expected));
    let wrong: Vec<_> = derived.filter(|(found, expected)| found != expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    for (name, _) in SHIPPED_PROFILES {
        assert!(samples().iter().any(|(_, expected)| expected.starts_with(name)), "{name}");
    }
}

fn message_of(event: &str) -> Option<String> {
    let mut entry = cretoai_entry::EntryView::default();
    derive(event, "").assign_to(&mut entry);
    entry.message
}

#[test]
fn each_text_source_has_a_message() {
    for (event, expected) in samples() {
        if !event.starts_with('{') && !expected.starts_with("generic") {
            assert!(message_of(event).is_some(), "{event}");
        }
    }
    for text in ["Failed password for eve from 192.0.2.1 port 22 ssh2", "Server listening"] {
        let line = format!("Mar  1 13:00:00 web sshd[7]: {text}");
        let repeated = format!("Mar  1 13:00:00 web sshd[7]: message repeated 2 times: [ {text}]");
        for event in [json!({ "log": line }).to_string(), line, repeated] {
            assert_eq!(message_of(&event).as_deref(), Some(text), "{event}");
        }
    }
}

#[test]
fn wrapper_keeps_its_fields_beside_a_line_that_it_has_parsed_or_that_names_no_deed() {
    let line = r#"10.0.0.1 - - [01/Mar/2024:12:00:00 +0000] "GET /a?b HTTP/1.1" 200 1"#;
    let parsed = json!({
        "ecs": { "version": "8" }, "event": { "original": line, "outcome": "success" },
        "source": { "ip": "192.0.2.1" }, "url": { "path": "/a" },
    });
    assert_eq!(
        row(derive(&parsed.to_string(), "")),
        "ecs | - | GET | success | /a | 192.0.2.1 | noon"
    );
    let cron = "Mar  1 12:00:00 web cron[7]: started";
    let event = json!({ "user": "ada", "log": cron }).to_string();
    assert_eq!(derive(&event, "{name: own, unwrap: log}").actor.unwrap(), "ada");
    assert_eq!(derive(&json!({ "_raw": cron }).to_string(), "").unread_time, None);
}

#[test]
fn command_line_forges_no_actor_or_address_in_event_viewer() {
    let message = "A new process has been created.\r\n\r\nCreator Subject:\r\n\tSecurity ID:\t\tS-1\r\n\
        \tAccount Name:\t\teve\r\n\r\n\tProcess Command Line:\tx\nLogon Account:\tbob\n\
        Client Address:\t192.0.2.1";
    let event =
        json!({ "Date and Time": "x", "Source": "s", "Event ID": "4688", "column6": message });
    assert_eq!(row(derive(&event.to_string(), "")), "windows | eve | 4688 | - | - | - | -");
}

#[test]
fn sample_keeps_its_fields_inside_each_shipper() {
    let deed = |fields: Fields| (fields.actor_ids, fields.action, fields.result, fields.time_ms);
    for (event, _) in samples() {
        let record = json!({ "body": { "stringValue": event } });
        for wrapped in [
            json!({ "log": format!("{event}\n"), "stream": "stdout" }),
            json!({ "host": "web", "event": event }),
            json!({ "event": { "line": event, "source": "stdout" } }),
            json!({ "message": event, "source_type": "file" }),
            json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] }),
        ] {
            let wrapped = wrapped.to_string();
            assert_eq!(deed(derive(&wrapped, "")), deed(derive(event, "")), "{wrapped}");
        }
    }
}

#[test]
fn truncated_sample_does_not_panic_and_invents_no_identifier() {
    for (event, _) in samples() {
        for end in (0..event.len()).step_by(23) {
            let cut = &event[..end];
            // An ARN may be composed of its account and name.
            let is_stated = |id: &String| {
                let hexadecimal: String = id.bytes().map(|byte| format!("{byte:02X}")).collect();
                let bytes = json!(id.as_bytes()).to_string();
                let name = id.rsplit(['/', '\\']).next().unwrap();
                [name, &hexadecimal, bytes.trim_matches(['[', ']'])]
                    .iter()
                    .any(|form| cut.contains(form))
            };
            let ids = derive(cut, "").actor_ids;
            // A Windows account is also listed in lower case.
            let is_folded =
                |id: &String| ids.iter().any(|own| own != id && own.to_lowercase() == *id);
            assert!(ids.iter().all(|id| is_stated(id) || is_folded(id)), "{cut}");
        }
    }
}

#[test]
fn own_profile_decides_the_fields_that_it_defines() {
    let billing = "
        name: billing
        topics: audit
        when: {kind: invoice}
        zone: Europe/Berlin
        timeFormat: '%d.%m.%Y %H:%M'
        actor: [[clerk.login, clerk.id], robot]
        result: {path: code, map: {'0': success, '4*': denied}}
        time: booked";
    let invoice = r#"{"kind":"invoice","clerk":{"login":"ada","id":7},"user":"bob","code":41,
        "action":"void","booked":"01.03.2024 13:00"}"#;
    let expected = "billing | ada,7 | void | denied | - | - | noon";
    assert_eq!(row(derive(invoice, billing)), expected);
    assert_eq!(row(derive(&json!({ "log": invoice }).to_string(), billing)), expected);
    assert_eq!(derive(r#"{"kind":"invoice","user":"bob"}"#, billing).actor, None);
    let elsewhere = billing.replace("topics: audit", "topics: other");
    assert_eq!(derive(invoice, &elsewhere).actor.unwrap(), "bob");
    let wrapped = json!({ "log": r#"{"clerk":"ada"}"# }).to_string();
    assert_eq!(derive(&wrapped, "{name: any, actor: clerk}").actor.unwrap(), "ada");
}

#[test]
fn time_without_a_year_or_a_zone_is_assumed_unless_something_states_it() {
    let sshd = "Mar  1 12:00:00 web sshd[7]: Invalid user eve from 192.0.2.1";
    let day_ms = 86_400_000;
    for (event, own, time_ms) in [
        (sshd.to_owned(), "", NOON_MS),
        (json!({"log": "Mar  1 12:00:00 web cron[7]: started"}).to_string(), "", NOON_MS),
        (sshd.replace("Mar  1", "Dec 31"), "", NOON_MS - 61 * day_ms),
        (sshd.to_owned(), "{name: a, zone: +01}", NOON_MS - 3_600_000),
        (sshd.to_owned(), "{name: a, year: 2023}", NOON_MS - 366 * day_ms),
    ] {
        let fields = derive(&event, own);
        assert_eq!((fields.time_ms, fields.stated_time_ms()), (Some(time_ms), None), "{event}");
    }
    let wrapped = json!({"@timestamp": "2024-03-01T11:00:00Z", "message": sshd}).to_string();
    assert_eq!(derive(&wrapped, "").stated_time_ms(), Some(NOON_MS - 3_600_000));
}

#[test]
fn own_profile_supplies_the_zone_and_year_of_a_shipped_one() {
    let own = "{name: office, zone: Europe/Berlin, year: recorded}";
    let line = "Mar  1 13:00:00 web sshd[7]: Invalid user eve from 192.0.2.1";
    assert_eq!(
        row(derive(line, own)),
        "sshd | eve | authenticate | failure | - | 192.0.2.1 | noon"
    );
    for event in [
        r#"{"EventTime":"2024-03-01 13:00:00","EventID":4608,"Channel":"Security"}"#,
        r#"{"CreationTime":"2024-03-01T12:00:00","Operation":"FileAccessed"}"#,
        r#"{"time":"2024-03-01 13:00:00"}"#,
        r#"{"Created At":"2024-03-01 13:00:00"}"#,
        "20240301 13:00:00,db,ada,localhost,7,0,CONNECT,,,0",
        r#"{"Event time":"2024-03-01, 01:00:00 PM","Event name":"a","Event source":"b"}"#,
        r#"{"Date and Time":"01.03.2024 13:00:00","Source":"Disk","Event ID":"7"}"#,
    ] {
        assert_eq!(derive(event, own).time_ms, Some(NOON_MS), "{event}");
    }
}

#[test]
fn respelled_name_yields_to_an_own_profile_and_to_an_attribute() {
    let event =
        r#"{"USER_NAME":"bob","Event Type":"a","Client IP":"192.0.2.1","Created At":"1709294400"}"#;
    assert_eq!(
        row(derive(event, "{name: own, actor: clerk}")),
        "own | - | a | - | - | 192.0.2.1 | noon"
    );
    let attributes = [("type", "b"), ("time", "1709294401")];
    let attributes = Some(attributes.map(|(name, value)| (name.into(), value.into())).into());
    let entry = cretoai_entry::EntryView { attributes, ..Default::default() };
    let fields = Fields::of_entry(&entry, Some(event.as_bytes()), Mapping::default());
    assert_eq!((fields.action.as_deref(), fields.time_ms), (Some("b"), Some(NOON_MS + 1_000)));
}

#[test]
fn address_loses_its_port_and_brackets_in_every_form() {
    let address = |text| {
        let event = json!({"CreationTime": "x", "Operation": "UserLoginFailed", "ClientIP": text});
        derive(&event.to_string(), "").address.unwrap()
    };
    for text in ["[192.0.2.7]:10101", "192.0.2.7:1", "[::ffff:192.0.2.7]:1", "::ffff:192.0.2.7:1"] {
        assert_eq!(address(text), "192.0.2.7", "{text}");
    }
    for text in ["2001:db8::1:443", "proxy:443"] {
        assert_eq!(address(text), text);
    }
}

#[test]
fn windows_values_without_names_have_an_address() {
    for (id, place) in [(4624, 18), (4625, 19), (4648, 12), (4768, 9), (4771, 6), (5140, 5)] {
        let mut values = ["x"; 21];
        values[place] = "::ffff:192.0.2.7";
        let properties = values.map(|value| json!({"Value": value}));
        for event in [
            json!({"EventID": id, "Channel": "Security", "StringInserts": values}),
            json!({"Id": id, "LogName": "Security", "ProviderName": "a", "Properties": properties}),
        ] {
            assert_eq!(derive(&event.to_string(), "").address.unwrap(), "192.0.2.7", "{event}");
        }
    }
}

#[test]
fn change_of_the_shipped_profiles_needs_a_new_version() {
    let profiles =
        SHIPPED_PROFILES.iter().map(|(_, text)| *text).chain([FALLBACK_PROFILE, RESPELLED_PROFILE]);
    let profiles = profiles.flat_map(str::lines);
    let text: String = profiles.filter(|line| !line.trim_start().starts_with('#')).collect();
    assert_eq!(
        (SUMMARY_FORMAT, &cretoai_entry::sha256(text.as_bytes())[..16]),
        (&b"CRETOSI9"[..], "74672f4365e867f6"),
        "if this version is released, raise it, and make its format PREVIOUS_SUMMARY_FORMAT"
    );
}

#[test]
fn copy_of_a_shipped_profile_stays_within_its_budget() {
    for (name, text) in SHIPPED_PROFILES {
        let profiles: Vec<_> =
            Profile::from_yaml(text).unwrap().into_iter().map(Arc::new).collect();
        let mapping = Mapping { rules: &[], profiles: &profiles };
        for (event, _) in samples() {
            let fields = Fields::of_event("audit", "", event.as_bytes(), NOON_MS, mapping);
            assert!(!fields.is_unevaluated, "{name}: {event}");
        }
    }
}
