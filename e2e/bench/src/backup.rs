//! Backups of a ledger to an S3 server on the same disk, what clients notice of them, and a restore.
//!
//! The rule: the server's own rate is taken in the same run, before and after the whole backup, with
//! objects as large as those of a backup and as many at a time.

use super::{
    Arguments,
    nodes::{Nodes, Programs},
};
use anyhow::{Context, Result};
use cretoai_bucket::{
    backend::bucket::{Bucket, PATIENCE, RETRY},
    commands::{
        create::{Created, Subject, UPLOADS, create},
        restore,
        verify::verify,
    },
    repository::Repository,
};
use cretoai_control::{api::decode_base64, archive::SEGMENT};
use cretoai_e2e::{
    api::{Client, submit_to_any},
    figures::{bytes, milliseconds, seconds, table},
    k8s::until,
    load::random_payload,
    progress::Progress,
    s3::{ACCESS_KEY, BUCKET, S3, SECRET_KEY},
};
use cretoai_types::{Hash, Origin, decode};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{ObjectStore, ObjectStoreExt, PutPayload, path::Path as Place};
use rand::{Rng, rngs::SmallRng};
use std::{
    cell::Cell,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};
use tokio::task::JoinSet;

/// The largest payload of the ledger.
const LONGEST: usize = 128 << 10;
/// Payloads at a time while the ledger grows.
const CONNECTIONS: usize = 64;
/// The longest time in which the ledger grows.
const FILL: Duration = Duration::from_secs(90);
/// The limit for one payload.
const FINAL: Duration = Duration::from_secs(30);
/// The ledger grows by one part in so many before the second backup.
const PARTS: u64 = 8;
/// The number of objects that show the server's own rate, each time.
const OBJECTS: usize = 16;

/// A backup, and the time that it took.
type Made = (Created, Duration);

/// The figures of the old chain.
struct BackedUp {
    chain: Hash,
    /// The bytes a second that the server takes without a backup.
    own: f64,
    whole: Made,
    verified: Duration,
    next: Made,
    /// The p99 of clients in milliseconds, without a backup and during one.
    p99: [Option<f64>; 2],
}

/// Fills a ledger, backs it up twice, restores it into an empty node, and prints a row for each.
///
/// # Errors
/// A node or the server does not come up, or a backup fails.
pub async fn run(arguments: &Arguments, server: &Path, folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("emptying {}", folder.display()))?;
    }
    let s3 = S3::start(server, Ipv4Addr::LOCALHOST.into(), folder.join("s3")).await?;
    let bucket = bucket(&s3);
    let measured = measure(arguments, &bucket, folder).await;
    let logs = || format!("the nodes' logs are in {}", folder.display());
    let (old, restored) = measured.with_context(logs)?;
    let ((whole, took), (next, later)) = (&old.whole, &old.next);
    let mut rows = vec![
        row("whole backup", whole.new_data, *took, Some(old.own)),
        row("read back and verified", whole.size, old.verified, None),
        row("next backup", next.new_data, *later, Some(old.own)),
    ];
    if let Ok(restored) = &restored {
        rows.push(row("restored, up to a new final payload", next.size, *restored, None));
    }
    println!("\n{}", table(&["", "time", "bytes", "rate", "of the server's own"], &rows));
    println!("{}", noticed(rate(arguments), old.p99));
    println!(
        "The S3 server alone takes {}/s: {UPLOADS} objects of 16 MiB at a time, on the same disk. \
         Between the backups the ledger grew by an eighth.",
        bytes(old.own as u64)
    );
    drop(s3);
    restored.with_context(logs)?;
    fs::remove_dir_all(folder).unwrap_or_default();
    Ok(())
}

fn bucket(s3: &S3) -> Bucket {
    Bucket {
        bucket: BUCKET.into(),
        prefix: String::new(),
        endpoint: Some(format!("http://{}", s3.address)),
        region: "us-east-1".into(),
        ca: None,
        virtual_hosted: false,
        kms_key: None,
        access_key_id: ACCESS_KEY.into(),
        secret_access_key: SECRET_KEY.into(),
        session_token: None,
        encryption_key: None,
        retry: RETRY,
        patience: PATIENCE,
    }
}

/// The figures of the old chain, and the time of the restore. A restore that fails takes no others
/// with it.
async fn measure(
    arguments: &Arguments,
    bucket: &Bucket,
    folder: &Path,
) -> Result<(BackedUp, Result<Duration>)> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::start(programs, 1, &folder.join("old")).await?;
    let backed_up = back_up(arguments, &nodes, bucket).await;
    let old = ended(&mut nodes, backed_up).await?;
    let mut nodes = Nodes::without_chain(programs, 1, &folder.join("new"))?;
    let restored = restored(&mut nodes, bucket, old.chain, &old.next.0.id).await;
    Ok((old, ended(&mut nodes, restored).await))
}

/// Ends the node and removes its database. After an error only the log is of use.
async fn ended<T>(nodes: &mut Nodes<'_>, measured: Result<T>) -> Result<T> {
    let measured = nodes.end(measured).await;
    fs::remove_dir_all(nodes.folder_of(0).join("db")).unwrap_or_default();
    measured
}

fn address(nodes: &Nodes<'_>) -> Result<SocketAddr> {
    nodes.api_addresses().first().copied().context("there is no node")
}

async fn back_up(arguments: &Arguments, nodes: &Nodes<'_>, bucket: &Bucket) -> Result<BackedUp> {
    let (node, chain) = (address(nodes)?, nodes.chain_id()?);
    let (store, repository) = (bucket.open()?, bucket.repository(chain)?);
    until(Duration::from_secs(60), "the bucket", || async {
        Ok(repository.backups().list().await.map_err(|error| error.to_string()))
    })
    .await?;
    let size = arguments.size << 20;
    let mut progress = Progress::new();
    progress.tell(&format!("the ledger grows to {}", bytes(size)));
    fill(node, size).await?;
    progress.tell("whole backup");
    let before = put(store.as_ref()).await?;
    let whole = make(nodes, &repository, chain).await?;
    let after = put(store.as_ref()).await?;
    progress.tell("verification");
    let began = Instant::now();
    verify(&repository, &whole.0.id, None).await?;
    let verified = began.elapsed();
    progress.tell("the ledger grows by an eighth, and the next backup");
    fill(node, size / PARTS).await?;
    let next = make(nodes, &repository, chain).await?;
    progress.tell("clients without a backup, and during one");
    let p99 = clients(arguments, nodes, bucket, chain).await?;
    progress.done();
    let own = (2 * OBJECTS * SEGMENT) as f64 / (before + after).as_secs_f64();
    Ok(BackedUp { chain, own, whole, verified, next, p99 })
}

/// The payloads a second that clients submit.
fn rate(arguments: &Arguments) -> u32 {
    arguments.rates.first().copied().unwrap_or(1_000)
}

/// The p99 of clients without a backup, and while whole backups are made one after the other.
async fn clients(
    arguments: &Arguments,
    nodes: &Nodes<'_>,
    bucket: &Bucket,
    chain: Hash,
) -> Result<[Option<f64>; 2]> {
    let (rate, targets) = (rate(arguments), nodes.api_addresses());
    let quiet = super::measure(arguments, rate, nodes, &targets).await?;
    let over = Cell::new(false);
    let load = async {
        let run = super::measure(arguments, rate, nodes, &targets).await;
        over.set(true);
        run
    };
    let backups = async {
        let mut number = 0;
        while !over.get() {
            number += 1;
            // Where nothing is yet, a backup is a whole one.
            let bucket = Bucket { prefix: format!("clients/{number}"), ..bucket.clone() };
            make(nodes, &bucket.repository(chain)?, chain).await?;
        }
        anyhow::Ok(())
    };
    let (busy, ()) = tokio::try_join!(load, backups)?;
    Ok([quiet, busy].map(|run| run.outcome.p99_ms))
}

/// The effect of a backup on clients.
fn noticed(rate: u32, [quiet, busy]: [Option<f64>; 2]) -> String {
    let times = quiet.zip(busy).map(|(quiet, busy)| format!(", {:.2} times", busy / quiet));
    format!(
        "p99 at {rate} payloads/s: {} without a backup, {} during one{}",
        milliseconds(quiet),
        milliseconds(busy),
        times.unwrap_or_default()
    )
}

/// Has the node store so many bytes of payloads, or as many as it can in [`FILL`].
async fn fill(node: SocketAddr, wanted: u64) -> Result<()> {
    let (stored, end) = (Arc::new(AtomicU64::new(0)), Instant::now() + FILL);
    let mut clients = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let stored = Arc::clone(&stored);
        clients.spawn(async move {
            let mut client = Client::new(node);
            while stored.load(Ordering::Relaxed) < wanted && Instant::now() < end {
                let data = random_payload(LONGEST);
                let length = data.len() as u64;
                client.submit(data, FINAL).await?;
                stored.fetch_add(length, Ordering::Relaxed);
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    let stored = stored.load(Ordering::Relaxed);
    if stored < wanted {
        println!("this machine stored {} in {}", bytes(stored), seconds(FILL));
    }
    Ok(())
}

/// Puts objects into the bucket without a backup. Returns the time that they took.
async fn put(store: &dyn ObjectStore) -> Result<Duration> {
    let mut content = vec![0; SEGMENT];
    rand::make_rng::<SmallRng>().fill_bytes(&mut content);
    let content = PutPayload::from(content);
    let places: Vec<Place> =
        (0..OBJECTS).map(|number| Place::from(format!("own/{number}"))).collect();
    let began = Instant::now();
    let puts = stream::iter(&places).map(|place| store.put(place, content.clone()));
    puts.buffer_unordered(UPLOADS).try_for_each(|_| async { Ok(()) }).await?;
    let took = began.elapsed();
    for place in &places {
        store.delete(place).await?;
    }
    Ok(took)
}

/// Makes a backup as a Job does.
pub(super) async fn make(nodes: &Nodes<'_>, repository: &Repository, chain: Hash) -> Result<Made> {
    let archive = nodes.archive(0).await?;
    let began = Instant::now();
    let subject = Subject {
        chain_id: chain,
        cluster: String::new(),
        node: String::new(),
        opened_at: SystemTime::now().try_into()?,
    };
    archive.open(nodes.control_key()).await?;
    let created = create(&archive, repository, subject).await?;
    let took = began.elapsed();
    archive.close().await?;
    Ok((created, took))
}

/// Brings a backup into an empty node, and begins a chain that continues it. Returns the time until
/// a new payload is final.
async fn restored(
    nodes: &mut Nodes<'_>,
    bucket: &Bucket,
    chain: Hash,
    id: &str,
) -> Result<Duration> {
    let mut progress = Progress::new();
    progress.tell("restore");
    let began = Instant::now();
    let archive = nodes.archive(0).await?;
    archive.open_restore(nodes.control_key(), chain).await?;
    restore::restore(&bucket.repository(chain)?, id, None, None, vec![archive.clone()]).await?;
    let restored = archive.restored().await?;
    let checkpoint = restored.checkpoint.as_deref().and_then(decode_base64);
    let checkpoint = checkpoint.context("the node has only a part of the backup")?;
    let origin = Origin {
        chain_id: chain,
        checkpoint: decode(&checkpoint)?,
        // An operator waits until a minute has passed since then, so that no old payload executes
        // again. Nobody repeats one here.
        time_ms: restored.time_ms,
    };
    nodes.give_birth(Some(origin)).await?;
    submit_to_any(address(nodes)?, &random_payload(LONGEST), FINAL).await?;
    progress.done();
    Ok(began.elapsed())
}

/// A row of the table. `own` is the server's own rate, where a backup is compared with it.
fn row(name: &str, size: u64, took: Duration, own: Option<f64>) -> Vec<String> {
    let rate = size as f64 / took.as_secs_f64();
    let share = own.map(|own| format!("{:.0} %", rate / own * 100.0)).unwrap_or_default();
    vec![name.into(), seconds(took), bytes(size), format!("{}/s", bytes(rate as u64)), share]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_compares_a_backup_with_the_server_alone() {
        let took = Duration::from_secs(20);
        let wanted = ["whole backup", "20.0 s", "2.00 GB", "100.0 MB/s", "80 %"];
        assert_eq!(row("whole backup", 2_000_000_000, took, Some(125e6)), wanted);
        assert_eq!(row("restored", 2_000_000_000, took, None)[4], "");
    }

    #[test]
    fn clients_are_compared_with_those_without_a_backup() {
        let told = noticed(1_000, [Some(20.0), Some(25.0)]);
        assert!(told.ends_with("20 ms without a backup, 25 ms during one, 1.25 times"), "{told}");
        assert!(noticed(1_000, [Some(20.0), None]).ends_with("- during one"));
    }
}
