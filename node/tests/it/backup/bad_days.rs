//! The bad days of an S3 server: it is slow, fails, cuts its answers, refuses, is full, or lost
//! what it had.

use super::{Bucket, Chain, S3, subject};
use cretoai_archive::{Frame, Frames};
use cretoai_bucket::{
    BackupError,
    commands::{
        create::{UPLOADS, create},
        restore::restore,
        verify::{mark_verified, verify},
    },
    format::{manifest::Object, point::Point, view::Part},
    listing::Paging,
};
use cretoai_control::archive::SEGMENT;
use cretoai_types::Hash;
use object_store::{ObjectStoreExt, path::Path};
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_breaks_off_leaves_nothing_that_looks_like_a_backup() {
    let (s3, chain) = tokio::join!(S3::exclusive(), Chain::born());
    chain.grow(3).await;
    let good = s3.repository(chain.id);
    let retry = Duration::from_millis(500);
    let refused = async |bucket: Bucket, seed: u8, words: &str| {
        let error = chain.backup(seed, &bucket.repository(chain.id).unwrap()).await.unwrap_err();
        assert!(error.to_string().contains(words), "{words}: {error}");
        assert_eq!(good.backups().list().await.unwrap(), []);
    };
    let other = Bucket { secret_access_key: "other".into(), retry, ..s3.bucket() };
    refused(other, 1, "credentials").await;
    refused(Bucket { bucket: "nobodys".into(), retry, ..s3.bucket() }, 2, "bucket").await;
    let nowhere = Some("http://127.0.0.1:1".to_owned());
    refused(Bucket { endpoint: nowhere, retry, ..s3.bucket() }, 9, "cannot be reached").await;

    let proxy = Proxy::start(s3.address).await;
    let through = Bucket { patience: Duration::from_secs(1), ..proxy.bucket(&s3) };
    for (seed, fault, words) in [
        (3, Fault::Cut, "writing"),
        (4, Fault::Silent, "writing"),
        (5, FAILS, "the server fails even after retries"),
        (6, Fault::Says("400 Bad Request", "ExpiredToken"), "the credentials have expired"),
        (7, Fault::Says("507 Insufficient Storage", "XMinioStorageFull"), "the bucket is full"),
    ] {
        proxy.always("PUT", Some(fault));
        // With little patience, a slow response to an earlier request would be the error.
        let is_silent = matches!(fault, Fault::Silent);
        let bucket = if is_silent { through.clone() } else { proxy.bucket(&s3) };
        refused(Bucket { retry, ..bucket }, seed, words).await;
    }

    // A server that fails now and then costs some time and no backup.
    proxy.always("PUT", None);
    proxy.next(&[FAILS, Fault::Cut, Fault::Silent, FAILS, Fault::Cut, Fault::Silent]);
    let made = chain.backup(8, &through.repository(chain.id).unwrap()).await.unwrap();
    assert_eq!(verify(&good, &made.id, None).await.unwrap().payloads, 3);

    // Halves of objects arrive as if they were whole.
    let read = through.repository(chain.id).unwrap();
    proxy.always("GET", Some(Fault::Half));
    // The listing that would find the manifest's second copy is cut too.
    verify(&read, &made.id, None).await.unwrap_err();
    let damaged = read
        .blobs()
        .get(&good.backups().manifest(&made.id).await.unwrap().lineage)
        .await
        .unwrap_err();
    assert!(matches!(damaged, BackupError::Damaged { .. }), "{damaged}");
    proxy.always("GET", None);
    proxy.next(&[Fault::Half, Fault::Half]);
    assert_eq!(verify(&read, &made.id, None).await.unwrap().payloads, 3);
    chain.node.stop().await;
}

#[tokio::test]
async fn credentials_from_files_may_end_with_a_line_feed() {
    let s3 = S3::start().await;
    let bucket = Bucket {
        access_key_id: "key\n".into(),
        secret_access_key: "secret\r\n".into(),
        ..s3.bucket()
    };
    assert!(bucket.repository(Hash::ZERO).unwrap().blobs().list().await.unwrap().is_empty());
    let two = Bucket { access_key_id: "key\nsecret".into(), ..s3.bucket() };
    assert!(two.open().unwrap_err().to_string().contains("line feed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_backup_replaces_what_the_bucket_lost_or_damaged() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(chain.id);
    // More than a segment, so that the next backup counts on the first one.
    chain.fill(17).await;
    let first = chain.backup(1, &repository).await.unwrap();
    let objects: Vec<Object> =
        repository.backups().manifest(&first.id).await.unwrap().objects().copied().collect();
    assert_eq!(objects.len(), 3, "the certificates, a whole segment and the rest");
    verify(&repository, &first.id, None).await.unwrap();
    let same = chain.backup(2, &repository).await.unwrap();
    assert_eq!(same.new_data, 0);

    let store = s3.bucket().open().unwrap();
    let damage = async |object: &Object| {
        let place = format!("{}/{}/objects/{}", s3.bucket().prefix, chain.id, object.name());
        store.put(&Path::from(place), vec![0; 100].into()).await.unwrap();
    };
    // The certificates are repaired from their second copy.
    damage(&objects[0]).await;
    verify(&repository, &first.id, None).await.unwrap();
    repository
        .objects()
        .check_listed(&repository.backups().view(&first.id).await.unwrap())
        .await
        .unwrap();
    for (seed, object) in (3..).zip(&objects[1..]) {
        damage(object).await;
        let damaged = verify(&repository, &first.id, None).await.unwrap_err().to_string();
        assert!(damaged.contains(&object.name()), "{damaged}");
        // The newest backup was not verified, so this one reads it back.
        let healed = chain.backup(seed, &repository).await.unwrap();
        assert!(healed.new_data >= object.stored, "{healed:?}");
        verify(&repository, &first.id, None).await.unwrap();
    }
    repository.blobs().remove(&objects[1].name()).await.unwrap();
    chain.backup(9, &repository).await.unwrap();
    verify(&repository, &first.id, None).await.unwrap();
    chain.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_broke_off_goes_on_with_another_node() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    // The first segment has a checkpoint.
    chain.grow(64).await;
    chain.fill(17).await;
    let (proxy, repository) = (Proxy::start(s3.address).await, s3.repository(chain.id));
    // The manifest is not written any more.
    proxy.always(".json", Some(FAILS));
    let through = Bucket { retry: Duration::from_millis(500), ..proxy.bucket(&s3) };
    chain.backup(1, &through.repository(chain.id).unwrap()).await.unwrap_err();
    let (name, _) = repository.manifests().notes().await.unwrap().pop().unwrap();
    let mut noted = repository.backups().noted_view(&name, Paging::Eager).await.unwrap();
    let [Part::Object(mut segment)] = noted.parts[..] else { panic!("{:?}", noted.parts) };

    // That node had other certificates than this one has.
    let content = repository.blobs().get(&segment.object).await.unwrap();
    let mut other = Vec::new();
    for frame in Frames::of(&content).map(Result::unwrap) {
        let copies = if matches!(frame, Frame::Checkpoint(_)) { 2 } else { 1 };
        other.extend(frame.to_bytes().repeat(copies));
    }
    assert!(other.len() > content.len());
    segment.object = repository.blobs().write(other.into()).await.unwrap().0;
    noted.parts = vec![Part::Object(segment)];
    repository.manifests().note_view(&noted).await.unwrap();

    let made = chain.backup(2, &repository).await.unwrap();
    let segments = repository.backups().manifest(&made.id).await.unwrap().segments;
    assert_eq!((segments.len(), segments[0]), (2, segment));
    verify(&repository, &made.id, None).await.unwrap();
    assert!(repository.manifests().notes().await.unwrap().is_empty());
    chain.node.stop().await;
}

/// A proxy that fails every upload. The archive already has the marker that its first backup writes
/// before it reads the node.
async fn refusing_uploads(s3: &S3, chain: &Chain) -> Proxy {
    s3.repository(chain.id).markers().require_whole_ledger().await.unwrap();
    let proxy = Proxy::start(s3.address).await;
    proxy.always("PUT", Some(FAILS));
    proxy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_read_on_while_the_server_takes_nothing() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    chain.fill(56).await;
    let proxy = refusing_uploads(&s3, &chain).await;
    let repository = proxy.bucket(&s3).repository(chain.id).unwrap();
    let read = async {
        chain.until_read().await;
        proxy.always("PUT", None);
    };
    let (made, ()) = tokio::join!(chain.backup(1, &repository), read);
    let made = made.unwrap();
    let segments = repository.backups().manifest(&made.id).await.unwrap().segments.len();
    assert!(segments > UPLOADS, "{segments}");
    verify(&repository, &made.id, None).await.unwrap();
    chain.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_backup_is_restored_to_a_time_at_which_it_was_only_on_its_way() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    chain.grow(1).await;
    let proxy = refusing_uploads(&s3, &chain).await;
    let repository = proxy.bucket(&s3).repository(chain.id).unwrap();
    let meanwhile = async {
        chain.until_read().await;
        chain.grow(1).await;
        proxy.always("PUT", None);
    };
    let (made, ()) = tokio::join!(chain.backup(1, &repository), meanwhile);
    let made = made.unwrap();
    assert_eq!(made.payloads, 1);
    let next = chain.backup(2, &repository).await.unwrap();
    let lacking = verify(&repository, &next.id, None).await.unwrap().time.map(Point::Time);
    let refused = restore(&repository, &made.id, None, lacking, Vec::new()).await.unwrap_err();
    assert!(matches!(refused, BackupError::Outside { .. }), "{refused}");
    chain.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_backup_is_restored_to_a_time_at_which_its_pod_had_not_begun() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(chain.id);
    chain.grow(1).await;
    let opened = subject(chain.id);
    let reader = chain.reader(1).await;
    chain.grow(1).await;
    let made = create(&reader, &repository, opened).await.unwrap();
    reader.close().await.unwrap();
    assert_eq!(made.payloads, 1);
    let next = chain.backup(2, &repository).await.unwrap();
    let lacking = verify(&repository, &next.id, None).await.unwrap().time.map(Point::Time);
    let refused = restore(&repository, &made.id, None, lacking, Vec::new()).await.unwrap_err();
    assert!(matches!(refused, BackupError::Outside { .. }), "{refused}");
    chain.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_the_newest_backup_reads_only_what_is_new() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(chain.id);
    chain.grow(1).await;
    let first = chain.backup(1, &repository).await.unwrap();
    let mut newest = repository.backups().manifest(&first.id).await.unwrap();
    let known = newest.segments[0];
    // The other owner's node was further by a whole segment.
    let mut further = known;
    (further.last, further.object.bytes) = (known.last + 1_000, SEGMENT as u64);
    newest.segments.push(further);
    newest.made_at += Duration::from_millis(1);
    let newest = repository.manifests().publish(&newest).await.unwrap();
    mark_verified(&repository, &newest).await.unwrap();

    chain.grow(1).await;
    let second = chain.backup(2, &repository).await.unwrap();
    let segments = repository.backups().manifest(&second.id).await.unwrap().segments;
    assert_eq!((segments.len(), segments[0]), (2, known));
    assert_eq!(verify(&repository, &second.id, None).await.unwrap().payloads, 2);
    chain.node.stop().await;
}

#[tokio::test]
async fn objects_go_although_the_server_deletes_only_one_by_one() {
    let s3 = S3::start().await;
    let proxy = Proxy::start(s3.address).await;
    proxy.always("POST", Some(Fault::Says("501 Not Implemented", "NotImplemented")));
    let bucket = Bucket { retry: Duration::from_millis(500), ..proxy.bucket(&s3) };
    let repository = bucket.repository(Hash::ZERO).unwrap();
    let (object, _) = repository.blobs().write("content".into()).await.unwrap();
    repository.blobs().remove(&object.name()).await.unwrap();
    assert!(repository.blobs().list().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_knows_no_conditions_takes_backups() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    chain.grow(1).await;
    let proxy = Proxy::start(s3.address).await;
    let refused = Fault::Says("501 Not Implemented", "NotImplemented");
    proxy.always("if-none-match", Some(refused));
    let through = proxy.bucket(&s3).repository(chain.id).unwrap();
    let made = chain.backup(1, &through).await.unwrap();
    assert_eq!(verify(&s3.repository(chain.id), &made.id, None).await.unwrap().payloads, 1);
    chain.node.stop().await;
}

/// What happens to a request.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The server gets it, and nobody answers.
    Silent,
    /// The connection ends within the answer.
    Cut,
    /// The answer has half of the content, and says that this is all.
    Half,
    /// The answer is this status with this code.
    Says(&'static str, &'static str),
}

const FAILS: Fault = Fault::Says("500 Internal Server Error", "InternalError");

#[derive(Default)]
struct Faults {
    /// All requests with this method, or this word in their heads.
    always: Option<(&'static str, Fault)>,
    /// The next requests, the last one first.
    next: Vec<Fault>,
}

/// Passes requests on to the S3 server, and spoils some.
struct Proxy {
    address: SocketAddr,
    faults: Arc<Mutex<Faults>>,
}

impl Proxy {
    async fn start(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let faults = Arc::<Mutex<Faults>>::default();
        let spoils = Arc::clone(&faults);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // An error means that the client went away.
                tokio::spawn(pass(client, to, Arc::clone(&spoils)));
            }
        });
        Self { address, faults }
    }

    fn bucket(&self, s3: &S3) -> Bucket {
        Bucket { endpoint: Some(format!("http://{}", self.address)), ..s3.bucket() }
    }

    fn always(&self, word: &'static str, fault: Option<Fault>) {
        self.faults.lock().unwrap().always = fault.map(|fault| (word, fault));
    }

    fn next(&self, faults: &[Fault]) {
        self.faults.lock().unwrap().next = faults.iter().rev().copied().collect();
    }
}

/// Where the content of a message begins, and the length that its head names.
fn content(message: &[u8]) -> Option<(usize, usize)> {
    let start = message.windows(4).position(|part| part == b"\r\n\r\n")? + 4;
    let head = String::from_utf8_lossy(&message[..start]).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    Some((start, length.map_or(0, |length| length.trim().parse().unwrap())))
}

/// Whether the whole message is there. The response to HEAD has no body, whatever its headers say.
fn is_complete(message: &[u8], has_body: bool) -> bool {
    let Some((start, length)) = content(message) else { return false };
    let head = String::from_utf8_lossy(&message[..start]).to_lowercase();
    if has_body && head.contains("transfer-encoding: chunked") {
        return message.ends_with(b"\r\n0\r\n\r\n");
    }
    !has_body || message.len() >= start + length
}

/// Reads by the message's framing: SeaweedFS sometimes closes a connection only at its idle timeout.
async fn read_message(stream: &mut TcpStream, has_body: bool) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    while !is_complete(&message, has_body) {
        if stream.read_buf(&mut message).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(message)
}

/// Passes one request on, and its answer back.
async fn pass(mut client: TcpStream, to: SocketAddr, faults: Arc<Mutex<Faults>>) -> io::Result<()> {
    let request = read_message(&mut client, true).await?;
    let (start, _) = content(&request).unwrap();
    let head = String::from_utf8_lossy(&request[..start]).into_owned();
    let fault = {
        let mut faults = faults.lock().unwrap();
        let always = faults.always.filter(|(word, _)| head.contains(word));
        always.map(|(_, fault)| fault).or_else(|| faults.next.pop())
    };
    let mut answer = if let Some(Fault::Says(status, code)) = fault {
        let body = format!("<Error><Code>{code}</Code></Error>");
        let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: ");
        format!("{head}{}\r\n\r\n{body}", body.len()).into_bytes()
    } else {
        let mut server = TcpStream::connect(to).await?;
        let line = request.windows(2).position(|part| part == b"\r\n").unwrap();
        server.write_all(&request[..line]).await?;
        server.write_all(b"\r\nConnection: close").await?;
        server.write_all(&request[line..]).await?;
        read_message(&mut server, !head.starts_with("HEAD ")).await?
    };
    match fault {
        Some(Fault::Silent) => return client.read_u8().await.map(drop),
        Some(Fault::Cut) => answer.truncate(answer.len() / 2),
        Some(Fault::Half) => {
            let (start, length) = content(&answer).unwrap();
            let head = String::from_utf8_lossy(&answer[..start]);
            let (whole, half) =
                (format!("Length: {length}\r"), format!("Length: {}\r", length / 2));
            assert!(head.contains(&whole), "{head}");
            let head = head.replace(&whole, &half).into_bytes();
            answer = [&head, &answer[start..start + length / 2]].concat();
        }
        Some(Fault::Says(..)) | None => {}
    }
    client.write_all(&answer).await?;
    client.shutdown().await
}
