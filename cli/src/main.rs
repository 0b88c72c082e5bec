//! `cretoai`: submits payloads to a ledger, reads them, follows its decisions, and verifies
//! receipts. It speaks to port 8080 of a gateway, of a node, or of a Service before several nodes.

// The macros of the standard library panic if standard error is closed, as in `2>&1 | head -1`.
// A script would then get the exit code 101 in place of the verdict of `verify`.
macro_rules! eprint {
    ($($argument:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($argument)*)))
    };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    // No message can control the terminal, whatever file name or server's sentence it quotes.
    ($($argument:tt)*) => {
        eprint!("{}\n", $crate::terminal::escaped(format!($($argument)*).as_bytes()))
    };
}

mod audit;
mod bench;
mod connection;
mod digests;
mod epochs;
mod evidence;
mod extract;
mod fields;
mod files;
mod import;
mod known_epochs;
mod lines;
mod monitor;
mod notarize;
mod prover;
mod receipt;
mod remembered;
mod search;
mod settings;
mod signed_points;
mod source;
mod stale;
mod status;
mod terminal;
mod verify;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use clap_complete::aot::{Shell, generate};
use cretoai_args::text::{message, printable};
use cretoai_client::{
    Answer, Client, Error, LARGEST_ANSWER, Naming, Submission,
    api::{NodeStatus, PayloadStatus, RecordView},
    encoded, idempotency_key,
};
use cretoai_types::quoted;
use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

/// How long after its first submission a payload may still execute.
const VALID: Duration = Duration::from_secs(30);
/// The least time for an answer. Servers still say whether a payload executed after its time.
const ANSWER: Duration = Duration::from_secs(5);
/// The most that a file may have: as much as a server's answer, which may be a receipt.
const LARGEST_FILE: u64 = LARGEST_ANSWER as u64;
/// The most bytes of a payload.
const LARGEST_PAYLOAD: u64 = 128 << 10;

#[derive(Parser)]
#[command(
    name = "cretoai",
    version,
    about = "Submits payloads to a Creto ledger, reads and follows it, and verifies receipts"
)]
#[command(after_help = "Examples:
  cretoai submit --lines --topic audit events.jsonl
  cretoai extract --topic audit
  cretoai verify audit.extract --genesis genesis")]
struct Arguments {
    /// The directory of config.toml, and of what verified receipts have proved about each chain.
    /// The default is ~/.config/cretoai.
    #[arg(long, global = true, env = "CRETO_HOME", value_name = "DIR")]
    #[arg(help_heading = "Global options")]
    home: Option<PathBuf>,
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Output::Human)]
    #[arg(help_heading = "Global options")]
    output: Output,
    #[command(flatten, next_help_heading = "Connection")]
    connection: connection::Flags,
    #[command(subcommand)]
    verb: Verb,
}

impl Arguments {
    /// The program's folder. A user without a home has none.
    fn home(&self) -> Option<PathBuf> {
        let variable = if cfg!(windows) { "USERPROFILE" } else { "HOME" };
        let own = || Some(PathBuf::from(std::env::var_os(variable)?).join(".config/cretoai"));
        self.home.clone().or_else(own)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Human,
    Json,
}

#[derive(Subcommand)]
enum Verb {
    /// Submits a payload, and waits until it is final.
    #[command(after_help = "Examples:
  cretoai submit --topic invoices invoice.json
  cretoai submit --lines --topic audit events.jsonl")]
    Submit {
        /// The file with the bytes; - is the standard input.
        file: PathBuf,
        /// The topic under which it is filed.
        #[arg(long)]
        topic: Option<String>,
        /// Its idempotency key, a UUID or any other short string. The default is a random one.
        #[arg(long, requires = "valid_until")]
        key: Option<Key>,
        /// The time until which it may execute, Unix milliseconds. The default is 30 s from now.
        #[arg(long)]
        valid_until: Option<u64>,
        /// Returns as soon as a node has accepted the payload.
        #[arg(long)]
        no_wait: bool,
        /// Stores each line as an entry of the topic, with its sender. Empty lines are skipped.
        /// For log files, use `import`: it knows their formats, and resumes without copies.
        #[arg(long, requires = "topic", conflicts_with_all = ["key", "valid_until", "no_wait"])]
        lines: bool,
        /// The subject of the lines that name none.
        #[arg(long, requires = "lines")]
        subject: Option<String>,
    },
    /// Stores the events of log files, after a preview.
    #[command(after_help = "Examples:
  cretoai import --topic cloudtrail --dry-run ./AWSLogs
  cretoai import --topic ssh /var/log/auth.log*")]
    Import(import::Options),
    /// Shows the actor, action, result and time that the source profiles derive from a sample.
    #[command(after_help = "Examples:
  cretoai fields sample.json --profile billing.yaml
  cretoai fields --show okta")]
    Fields(fields::Options),
    /// Prints the digest that each event of a file or a saved request has as an entry.
    #[command(after_help = "Examples:
  cretoai digests --salt-file salt patients.csv
  cretoai digests --request application/x-protobuf otlp-request.bin")]
    Digests(digests::Options),
    /// Writes a payload's bytes to standard output. With -o json, its position comes with them.
    Get {
        /// The payload's id.
        id: String,
    },
    /// Follows the ledger: prints every record in order as it is decided.
    #[command(after_help = "Examples:
  cretoai tail --entries --topic audit
  cretoai tail --from 1 --count 10")]
    Tail {
        /// The first sequence. The default is the next decision.
        #[arg(long)]
        from: Option<u64>,
        /// The chain that a saved --from belongs to. If a restore has discarded records before that
        /// sequence, it starts with the first record of the new chain.
        #[arg(long, value_name = "ID", requires = "from")]
        chain: Option<cretoai_types::Hash>,
        /// Only payloads of this topic. With --entries, repeat it for several.
        #[arg(long)]
        topic: Vec<String>,
        /// Ends after this many records.
        #[arg(long)]
        count: Option<u64>,
        /// Prints entries with their events instead of records; --count then counts entries. The
        /// filters below imply it.
        #[arg(long)]
        entries: bool,
        #[command(flatten, next_help_heading = "Filters")]
        filter: search::Filter,
    },
    /// Finds entries by topic, time, actor, subject or text. With -o json, prints JSON Lines.
    #[command(after_help = "Examples:
  cretoai search --topic audit --subject order-17
  cretoai search --actor ada --since 24h --table
  cretoai search --follow --cursor-file feed.cursor -o json 'result:denied'")]
    Search(search::Options),
    /// Counts the entries that match: in all, by the values of fields, and by time.
    #[command(after_help = "Examples:
  cretoai count 'result:denied' --by actor --since 24h
  cretoai count 'action:delete AND NOT actor:system*' --interval 1h --event-time")]
    Count(search::count::Options),
    /// Lists topics and senders with their counts, and shows which senders are silent.
    Sources(search::sources::Options),
    /// Saves the receipt of a payload and a proof file, which `verify` reads.
    #[command(after_help = "Examples:
  cretoai receipt $ID --file invoice.receipt")]
    Receipt(receipt::Options),
    /// Saves or updates the trust file: the epochs that short receipts leave out.
    Epochs(epochs::Options),
    /// Records the SHA-256 digests of files, and saves a proof file beside each.
    #[command(after_help = "Examples:
  cretoai notarize contract.pdf")]
    Notarize(notarize::Options),
    /// Writes one file that proves all entries of a topic in a period.
    #[command(after_help = "Examples:
  cretoai extract --topic audit --since 24h
  cretoai extract --topic audit --since 2026-03-01 --until 2026-04-01 --file march.extract")]
    Extract(extract::Options),
    /// Verifies a receipt, a proof file or an extract offline, and prints what it proves.
    #[command(after_help = "Examples:
  cretoai verify march.extract --genesis genesis --anchors chain.anchors --entries march.csv
  cretoai verify contract.pdf.proof --genesis genesis --data contract.pdf")]
    Verify(verify::Options),
    /// Keeps anchors of the chain, with which `verify` detects a rewritten history.
    #[command(after_help = "Examples:
  cretoai monitor --genesis genesis --file chain.anchors
  cretoai monitor --genesis genesis --once")]
    Monitor(monitor::Options),
    /// Audits a period: the auditor's directory and monitor, the owner's bundle, and the check.
    #[command(
        subcommand,
        after_help = "Examples:
  cretoai audit init march --genesis genesis --topic audit --since 2026-03-01 --until 2026-04-01
  cretoai audit watch march
  cretoai audit check march audit.zip"
    )]
    Audit(audit::Command),
    /// Prints the status of one node, its quorum and its disk.
    Status,
    /// Submits payloads at a constant rate, and prints how soon they are final.
    Bench(bench::Load),
    /// Prints the script with which a shell completes commands and flags.
    Completion {
        /// The shell.
        shell: Shell,
    },
}

/// An idempotency key as people type it.
#[derive(Clone, Debug)]
struct Key([u8; 16]);

impl std::str::FromStr for Key {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        idempotency_key(text).map(Self).ok_or("use 1 to 255 bytes without control characters")
    }
}

/// The commands that work offline ignore the flags of the connection.
fn is_ignored(command: &[&str], flag: &str) -> bool {
    let is_offline = match command {
        ["audit", step] => !matches!(*step, "bundle" | "watch"),
        _ => matches!(command, ["verify" | "fields" | "digests" | "completion"]),
    };
    match flag {
        "server" | "token" | "token-file" | "ca" | "cert" | "cert-key" | "allow-http" => is_offline,
        "stale" => is_offline || matches!(command, ["submit" | "bench" | "status"]),
        "home" => is_offline && command != ["verify"],
        "output" => command == ["completion"],
        _ => false,
    }
}

// Connections run on the worker, so a page can arrive while the previous one is printed.
#[tokio::main(worker_threads = 1)]
async fn main() -> ExitCode {
    let arguments: Arguments = cretoai_args::parse(&cretoai_args::programs::CLI, is_ignored);
    match run(&arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        // A reader that closed the pipe has read enough.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let advice = error.downcast_ref().map_or("", advice);
            eprintln!("cretoai: {}", message(&format!("{error:#}{advice}")));
            ExitCode::from(match error {
                _ if error.is::<evidence::Incomplete>() => 3,
                _ if matches!(error.downcast_ref(), Some(Error::Incomplete { .. })) => 3,
                _ if error.is::<audit::Unwritten>() => 4,
                _ => 1,
            })
        }
    }
}

/// The end of the sentence about an error: the option that may help.
fn advice(error: &Error) -> &'static str {
    match error {
        Error::Untrusted { .. } => {
            "; for a private CA or a self-signed certificate, pass it with --ca"
        }
        Error::Address(_) | Error::NoServer => " (--server)",
        Error::Authorities(_) => " (--ca)",
        Error::Cleartext(_) => ", or pass --allow-http if the network encrypts by itself",
        Error::Refused { code, .. } if code == "not_current" => {
            "; --stale reads what this server has"
        }
        Error::Key(_) | Error::Plain(_) => " (--cert, --cert-key)",
        Error::Refused { status, .. } if *status == 401 => {
            "; pass --token, --token-file or --cert (the token in config.toml is sent only to the \
             servers named there)"
        }
        _ => "",
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

async fn run(arguments: &Arguments) -> Result<()> {
    let json = arguments.output == Output::Json;
    match &arguments.verb {
        Verb::Verify(options) => return verify::run(options, arguments.home().as_deref(), json),
        // Unlike other commands, it must reach a server that has rolled back.
        Verb::Monitor(options) => {
            let client = arguments.connection.client(arguments.home().as_deref())?;
            return monitor::run(&client, options, json).await;
        }
        Verb::Audit(command) => {
            return audit::run(command, &arguments.connection, arguments.home().as_deref(), json)
                .await;
        }
        Verb::Fields(options) => return fields::run(options, json),
        Verb::Digests(options) => return digests::run(options, json),
        Verb::Completion { shell } => {
            let mut script: Vec<u8> = Vec::new();
            generate(*shell, &mut Arguments::command(), "cretoai", &mut script);
            return print(&script);
        }
        _ => {}
    }
    let client = arguments
        .connection
        .client(arguments.home().as_deref())?
        .expecting(signed_points::of_home(arguments.home().as_deref())?)
        .telling(|error| {
            let reason = printable(&error.to_string());
            eprintln!("cretoai: waiting for a server: {reason}{}", advice(error));
        });
    let result = run_connected(arguments, &client, json).await;
    stale::report(&client);
    result
}

/// Runs a command that needs a server.
async fn run_connected(arguments: &Arguments, client: &Client, json: bool) -> Result<()> {
    match &arguments.verb {
        Verb::Submit { file, topic: Some(topic), lines: true, subject, .. } => {
            lines::run(client, file, topic, subject.as_deref(), json).await?;
        }
        Verb::Submit { file, topic, key, valid_until, no_wait, .. } => {
            let data = read(file, LARGEST_PAYLOAD)?.into();
            let mut naming = Naming::valid_for(VALID);
            naming.valid_until_ms = valid_until.unwrap_or(naming.valid_until_ms);
            naming.key = key.as_ref().map_or(naming.key, |key| key.0);
            let mut submission = Submission { data, topic: topic.clone(), naming };
            let limit = naming.time_left().max(ANSWER);
            let result = match valid_until {
                Some(_) => client.submit(&submission, !no_wait, limit).await,
                None => client.submit_new(&mut submission, !no_wait, limit).await,
            };
            let naming = submission.naming;
            let told = result.map_err(|error| {
                if may_execute(client, &error) {
                    return anyhow!("{error}{}; to retry, {}", advice(&error), again(naming));
                }
                error.into()
            })?;
            let printed = submitted(&told, json);
            // This failure counts even if nobody reads the output.
            if !told.is_final() && !no_wait {
                bail!("it is not final yet; {}", again(naming));
            }
            printed?;
        }
        Verb::Import(options) => {
            import::run(client, options, arguments.home().as_deref(), json).await?;
        }
        Verb::Get { id } => {
            let answer = fetch_payload(client, id, json).await?.success()?;
            let is_pending = answer.status == 202;
            let printed = if json {
                line::<PayloadStatus>(answer)
            } else if is_pending {
                Ok(())
            } else {
                print(&answer.octets()?)
            };
            // This failure counts even if nobody reads the output.
            if is_pending {
                bail!("payload {id} is not final yet");
            }
            printed?;
        }
        Verb::Sources(options) => search::sources::run(client, options, json).await?,
        Verb::Count(options) => search::count::run(client, options, json).await?,
        Verb::Search(options) => search::run(client, options, json).await?,
        Verb::Tail { from, chain, topic, count, entries, filter }
            if *entries || !filter.is_empty() =>
        {
            let count = count.unwrap_or(u64::MAX);
            search::tail(client, filter, topic, (*from, *chain), count, json).await?;
        }
        Verb::Tail { from, chain, topic, count, .. } => {
            ensure!(topic.len() <= 1, "several topics need --entries");
            let mut left = count.unwrap_or(u64::MAX);
            if left == 0 {
                return Ok(());
            }
            // The sequence may be of another chain, and this one may take long to reach it.
            if let Some(from) = from {
                let newest = client.get("/v1/status").await?.json::<NodeStatus>()?.sequence;
                if chain.is_none() && from.saturating_sub(newest) > 1 {
                    eprintln!("cretoai: the chain ends at record {newest}; waiting for {from}");
                }
            }
            let take = |data: &str| {
                let text = if json { format!("{data}\n") } else { record(data)? };
                print(text.as_bytes())?;
                left -= 1;
                anyhow::Ok(left > 0)
            };
            let chain = chain.map(|chain| chain.to_string());
            let topic = topic.first().map(String::as_str);
            let on_restore = |resume: &_| {
                search::warn_of_restore(resume);
                Ok(())
            };
            client.follow_across_restores(*from, chain.as_deref(), topic, take, on_restore).await?;
        }
        Verb::Receipt(options) => {
            receipt::run(client, options, arguments.home().as_deref(), json).await?;
        }
        Verb::Epochs(options) => {
            epochs::run(client, options, arguments.home().as_deref(), json).await?;
        }
        Verb::Notarize(options) => {
            notarize::run(client, options, arguments.home().as_deref(), json).await?;
        }
        Verb::Extract(options) => {
            let stale = arguments.connection.stale;
            extract::run(client, options, stale, arguments.home().as_deref(), json).await?;
        }
        Verb::Status => status::run(client, json).await?,
        Verb::Bench(load) => bench::run(client, load, VALID, json).await?,
        Verb::Verify(_)
        | Verb::Monitor(_)
        | Verb::Audit(_)
        | Verb::Fields(_)
        | Verb::Digests(_)
        | Verb::Completion { .. } => {}
    }
    Ok(())
}

/// Whether a payload may execute although its submission failed. A refusal that does not judge the
/// payload, such as that of a token that expired between two tries, says nothing of earlier tries.
fn may_execute(client: &Client, error: &Error) -> bool {
    match error {
        Error::Refused { status, .. } => ![400, 410, 413, 415].contains(&status.as_u16()),
        _ => client.may_pass(error),
    }
}

/// Tells the user how to repeat a submission so that it executes at most once.
fn again(naming: Naming) -> String {
    format!(
        "submit the same file again with --key {} --valid-until {}: it executes at most once",
        hex::encode(naming.key),
        naming.valid_until_ms
    )
}

fn submitted(told: &PayloadStatus, json: bool) -> Result<()> {
    let id = &told.id;
    let text = match told.sequence {
        _ if json => serde_json::to_string(told)?,
        Some(sequence) if told.is_final() => format!("{id}  final at sequence {sequence}"),
        _ => format!("{id}  pending"),
    };
    print(format!("{text}\n").as_bytes())
}

/// Prints a response's JSON on its own line, if it is a `T`.
fn line<T: serde::de::DeserializeOwned>(answer: Answer) -> Result<()> {
    answer.clone().json::<T>()?;
    print(&[&answer.body[..], b"\n"].concat())
}

/// A record's lines: one for each payload.
fn record(data: &str) -> Result<String> {
    let record: RecordView = serde_json::from_str(data).context("the event is not a record")?;
    let mut text = String::new();
    for payload in &record.payloads {
        let topic =
            payload.topic.as_ref().map_or_else(String::new, |topic| format!("  {}", quoted(topic)));
        text += &format!(
            "{:>8}.{:<4} {}  {}{topic}\n",
            record.sequence,
            payload.index,
            payload.id,
            payload.outcome.as_str()
        );
    }
    Ok(text)
}

/// A payload's bytes or JSON, even if the server learns of it only now.
async fn fetch_payload(client: &Client, id: &str, json: bool) -> Result<Answer, Error> {
    client.get_when_known(&format!("/v1/payloads/{}", encoded(id)), json).await
}

/// Reads a file, or the standard input, of at most so many bytes.
fn read(file: &Path, most: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let what = || format!("reading {}", file.display());
    if file == Path::new("-") {
        std::io::stdin().lock().take(most + 1).read_to_end(&mut bytes).with_context(what)?;
    } else {
        let open = std::fs::File::open(file).with_context(what)?;
        open.take(most + 1).read_to_end(&mut bytes).with_context(what)?;
    }
    if bytes.len() as u64 > most {
        bail!("{} has more than {most} bytes, which is the limit", file.display());
    }
    Ok(bytes)
}

fn print(bytes: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    terminal::write(&mut out, bytes)?;
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    #[tokio::test]
    async fn a_payload_is_read_even_if_the_server_is_behind() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let unknown = "404 Not Found\r\nconnection: close\r\n\r\n{\"type\":\"\",\"title\":\"\",\
            \"status\":404,\"detail\":\"\",\"code\":\"unknown_payload\"}";
        tokio::spawn(async move {
            let found = "200 OK\r\ncontent-type: application/octet-stream\r\n\r\nhello";
            for answer in [unknown, found] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
                stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
            }
        });
        let home = tempfile::tempdir().unwrap();
        let flags = ["--server", &server, "--home", home.path().to_str().unwrap()];
        let arguments = ["cretoai"].into_iter().chain(flags).chain(["get", "aa"]);
        run(&Arguments::parse_from(arguments)).await.unwrap();
    }

    #[tokio::test]
    async fn a_payload_that_is_not_final_is_a_failure_in_every_format() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
                let answer = "HTTP/1.1 202 Accepted\r\nconnection: close\r\n\r\n{}";
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let home = tempfile::tempdir().unwrap();
        for format in ["human", "json"] {
            let flags = ["--server", &server, "--home", home.path().to_str().unwrap()];
            let arguments = ["cretoai", "-o", format].into_iter().chain(flags).chain(["get", "aa"]);
            let error = run(&Arguments::parse_from(arguments)).await.unwrap_err().to_string();
            assert!(error.contains("not final"), "{format}: {error}");
        }
    }

    #[tokio::test]
    async fn the_server_judges_an_id_and_says_what_one_looks_like() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let asked = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let size = stream.read(&mut request).await.unwrap();
            let answer = "HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nno id";
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8_lossy(&request[..size]).into_owned()
        });
        let home = tempfile::tempdir().unwrap();
        let flags = ["--server", &server, "--home", home.path().to_str().unwrap()];
        let arguments = ["cretoai"].into_iter().chain(flags).chain(["get", "an id"]);
        let error = run(&Arguments::parse_from(arguments)).await.unwrap_err();
        assert!(error.to_string().contains("no id"), "{error}");
        assert!(asked.await.unwrap().starts_with("GET /v1/payloads/an%20id "));
    }

    #[tokio::test]
    async fn a_file_that_is_submitted_again_after_its_time_gets_an_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"hello") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                let json = r#"{"id":"aa","status":"final"}"#;
                let answer = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{json}");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("payload");
        std::fs::write(&file, "hello").unwrap();
        let (home, file, key) =
            (folder.path().to_str().unwrap(), file.to_str().unwrap(), "aa".repeat(16));
        let flags = ["--server", &server, "--home", home, "--key", &key, "--valid-until", "5"];
        let arguments = ["cretoai", "submit", file].into_iter().chain(flags);
        run(&Arguments::parse_from(arguments)).await.unwrap();
    }

    #[tokio::test]
    async fn a_user_whose_token_expires_meanwhile_hears_how_to_go_on_with_the_payload() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut answer =
                "202 Accepted\r\nconnection: close\r\n\r\n{\"id\":\"aa\",\"status\":\"pending\"}";
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"hello") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
                answer = "401 Unauthorized\r\nconnection: close\r\n\r\n";
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("payload");
        std::fs::write(&file, "hello").unwrap();
        let flags = ["--server", &server, "--home", folder.path().to_str().unwrap()];
        let verb = ["cretoai", "submit", file.to_str().unwrap()];
        let error = run(&Arguments::parse_from(verb.into_iter().chain(flags))).await.unwrap_err();
        let told = format!("{error:#}");
        assert!(told.contains("401") && told.contains("--key"), "{told}");
    }

    #[test]
    fn the_arguments_make_sense() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_record_is_a_line_for_each_payload() {
        let data = r#"{"sequence":12,"epoch":0,"chainHash":"","timeMs":1,"payloads":[
            {"index":0,"id":"aa","outcome":"executed","topic":"orders"},
            {"index":1,"id":"bb","outcome":"expired"}]}"#;
        assert_eq!(
            record(data).unwrap(),
            "      12.0    aa  executed  \"orders\"\n      12.1    bb  expired\n"
        );
        assert!(record("{}").is_err());
    }
}
