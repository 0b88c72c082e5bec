//! `cretoai digests`: prints the digests that the events of a file or a saved request get as
//! entries. It needs no server.
//!
//! The intake hashes an event as it has cut it from its request. For OTLP, that is a request with
//! one record, whose bytes the sender never sees. So this command repeats the cut.

use crate::{
    print,
    search::output::printable,
    source::{Doubt, Flags, Input, Reader, Settings, Tail, list},
};
use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use cretoai_entry::{salted, sha256};
use cretoai_intake::{
    Encoding, Format, MAX_DECODED_BYTES, MAX_EVENTS, TopicRule, charset, salt_of, split,
    split_batches,
};
use cretoai_search::{Mapping, event_text};
use serde_json::json;
use std::{collections::BTreeMap, fs, path::PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// Files or directories; - is the standard input. They are read as `import` reads them.
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Reads each file as the body of a request to the intake, with this Content-Type. For HEC it
    /// is application/json, or text/plain for /raw. Pass the topic's rule as --events.
    #[arg(long, value_name = "CONTENT_TYPE")]
    #[arg(conflicts_with_all = ["format", "record_start", "encoding", "separator", "skip_lines"])]
    #[arg(conflicts_with_all = ["columns", "profile"])]
    request: Option<String>,
    /// Leaves a batch whole that only a profile knows, as the intake does for a request with
    /// Idempotency-Key and Valid-Until.
    #[arg(long, requires = "request")]
    whole_batches: bool,
    /// A file with the gateway's salt, for a topic that stores digests only. The default is the
    /// salt in CRETO_INTAKE_SALT. Without a salt, the digest is the SHA-256.
    #[arg(long, value_name = "FILE")]
    salt_file: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Reading")]
    flags: Flags,
}

impl Options {
    fn salt(&self) -> Result<Option<String>> {
        let text = match &self.salt_file {
            Some(path) => {
                fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?
            }
            None => match std::env::var("CRETO_INTAKE_SALT") {
                Err(std::env::VarError::NotPresent) => return Ok(None),
                text => text.context("reading CRETO_INTAKE_SALT")?,
            },
        };
        let salt = salt_of(&text).context("the salt is shorter than any that a gateway accepts")?;
        Ok(Some(salt.to_owned()))
    }

    /// Passes the content type and the bytes of each event of a request's body to `each`.
    fn read_request(
        &self,
        input: &Input,
        content_type: &str,
        cuts_batches: bool,
        mut each: impl FnMut(&str, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let format = Format::of(content_type, false).with_context(|| {
            format!("the intake accepts no {content_type:?}; name one such as application/json")
        })?;
        ensure!(input.size <= MAX_DECODED_BYTES as u64, "it is larger than any request; split it");
        let body = fs::read(input.readable_path())?;
        let body = Encoding::detect(&body).unwrap_or(Encoding::Identity).decode(body.into())?;
        let rule = TopicRule { events: self.flags.events.clone(), ..TopicRule::default() };
        let charset = charset(content_type);
        let found = if cuts_batches {
            Mapping::default().with_known_batches("", &BTreeMap::new(), |known| {
                split_batches(&format, body, charset.as_deref(), &rule, (known, MAX_EVENTS))
            })?
        } else {
            split(&format, body, charset.as_deref(), &rule)?
        };
        found.events.iter().try_for_each(|event| each(&found.content_type, &event.data()))
    }
}

pub(crate) fn run(options: &Options, json: bool) -> Result<()> {
    let salt = options.salt()?;
    let algorithm = if salt.is_some() { "hmac-sha256" } else { "sha256" };
    let settings = Settings::new(&options.flags, None, Doubt::value_variants())?;
    for mut input in list(&options.paths, &options.flags.exclude)? {
        input.reading.tail = Tail::WaitsIfCut;
        let mut number = 0;
        let mut show = |content_type: &str, event: &[u8]| {
            number += 1;
            let digest =
                salt.as_ref().map_or_else(|| sha256(event), |salt| salted(salt.as_bytes(), event));
            let line = if json {
                let event = event_text(content_type, event).map(|(text, _)| text);
                let (file, digest) = (&input.name, &digest);
                json!({
                    "algorithm": algorithm, "digest": digest, "file": file, "number": number,
                    "event": event,
                })
                .to_string()
            } else {
                format!("{digest}  {}:{number}", printable(&input.name))
            };
            print(format!("{line}\n").as_bytes())
        };
        let read = match &options.request {
            Some(content_type) => {
                let cuts_batches = salt.is_none() && !options.whole_batches;
                options.read_request(&input, content_type, cuts_batches, show)
            }
            None => Reader::open(&input, &settings).and_then(|reader| {
                let content_type = reader.format.content_type();
                reader.read(&mut |event| show(content_type, event)).map(|it| it.warn(&input.name))
            }),
        };
        read.context(input.name)?;
    }
    Ok(())
}
