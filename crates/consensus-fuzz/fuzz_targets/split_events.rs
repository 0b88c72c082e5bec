//! Any body, in every format: no panic, no refusal of text, and every event survives its envelope.

#![no_main]

use cretoai_entry::{Content, Metadata, Stored, read};
use cretoai_intake::{Encoding, Format::*, TopicRule, split};

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    let rule = TopicRule { events: Some("/Records".into()), ..TopicRule::default() };
    for format in [Json, JsonLines, Lines, CloudEvents, OtlpJson, OtlpProtobuf] {
        let Ok(found) = split(&format, body.to_vec().into(), None, &rule) else {
            assert!(matches!(format, OtlpJson | OtlpProtobuf) || Encoding::detect(body).is_some());
            continue;
        };
        let metadata = Metadata { content_type: found.content_type, ..Metadata::default() };
        for data in found.events.iter().take(64).map(|event| event.data()) {
            let Some(payload) = metadata.inline(&data) else { continue };
            let Some(Stored::Entry(entry)) = read(&payload) else { panic!("not an entry") };
            assert_eq!(entry.content, Content::Inline(data.into()));
        }
    }
});
