//! The most that clients of port 8080 may make a node hold, while other clients are still served.

use crate::http::{Answer, Fake, OCTETS, ports_with, post};
use cretoai_node::storage::Decided;
use cretoai_serve::Limits;
use cretoai_types::{Epoch, Hash, Outcome, OutcomeLeaf, Sequence, Topic};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

/// A connection from 127.0.0.`last` with a small buffer for what it reads.
async fn connect(last: u8, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4_096).unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, last], 0))).unwrap();
    socket.connect(to).await.unwrap()
}

async fn whole(mut stream: TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

/// Leaves responses to 127.0.0.2 unread until its share is used up, and returns their connections.
///
/// The requests go one at a time. A concurrent request whose response is read would hold a part of
/// the share while the others are refused, and then leave that part free.
async fn exhaust_share(to: SocketAddr, request: &str, most: usize) -> Vec<TcpStream> {
    let mut unread = Vec::new();
    while unread.len() < most {
        let mut stream = connect(2, to).await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        if &status != b"HTTP/1.1 200" {
            return unread;
        }
        unread.push(stream);
    }
    panic!("one address holds {most} unread responses");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heads_without_bodies_hold_nothing_that_an_honest_client_needs() {
    let ledger = Arc::new(Fake::default());
    let ports = ports_with(Some(ledger), Limits { share: 600, ..Limits::new(800) }).await;
    let mut heads = Vec::new();
    for n in 0..540 {
        let mut stream = connect(2 + (n % 4) as u8, ports.clients).await;
        let head = format!(
            "POST /v1/payloads HTTP/1.1\r\nHost: x\r\nContent-Length: 131072\r\n{OCTETS}\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        heads.push(stream);
    }
    for n in 0..20 {
        let answer = post(ports.clients, "/v1/payloads", OCTETS, &vec![n; 64 * 1024]).await;
        assert_eq!(answer.status, 200, "{}", answer.head);
    }
    // A body that does not come is refused; its place was not the reason.
    let mut refusal = [0; 12];
    heads[0].read_exact(&mut refusal).await.unwrap();
    assert_eq!(&refusal, b"HTTP/1.1 408");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_senders_of_four_addresses_leave_memory_for_another() {
    const BATCH: usize = 4 << 20;
    let ports = ports_with(Some(Arc::default()), Limits::new(400)).await;
    let head = format!(
        "POST /v1/payloads:batch HTTP/1.1\r\nHost: x\r\nContent-Length: {BATCH}\r\n\
         Content-Type: application/json\r\n\r\n"
    );
    // All of these bodies lack their last byte. Together they have 64 MiB.
    let mut slow = Vec::new();
    for n in 0..16 {
        let mut stream = connect(2 + n % 4, ports.clients).await;
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&vec![b' '; BATCH - 1]).await.unwrap();
        slow.push(stream);
    }
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    let answer = post(ports.clients, "/v1/payloads", OCTETS, &vec![7; 64 * 1024]).await;
    assert_eq!(answer.status, 200, "{}", answer.head);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_that_wait_for_their_outcome_leave_memory_for_another_address() {
    const WAITING: usize = 512;
    let ledger = Arc::new(Fake::default());
    ledger.answers(Answer::Never);
    let limits = Limits { share: 600, ..Limits::new(800) };
    let ports = ports_with(Some(Arc::clone(&ledger)), limits).await;
    let head = format!(
        "POST /v1/payloads?wait=60000 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
         Content-Length: 131072\r\n{OCTETS}\r\n"
    );
    let request = [head.as_bytes(), &vec![7; 131_072]].concat();
    let mut waiting = Vec::new();
    for taken in 1..=WAITING {
        let mut stream = connect(2, ports.clients).await;
        stream.write_all(&request).await.unwrap();
        waiting.push(stream);
        while ledger.taken.lock().unwrap().len() < taken {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let mut refused = connect(2, ports.clients).await;
    refused.write_all(&request).await.unwrap();
    let mut answer = String::new();
    refused.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("wait"), "{answer}");
    let honest = post(ports.clients, "/v1/payloads?wait=0", OCTETS, &vec![7; 131_072]).await;
    assert_eq!(honest.status, 202, "{}", honest.head);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_one_address_does_not_read_leave_room_for_another() {
    let ledger = Arc::new(Fake::default());
    let limits = Limits { share: 300, stall: Duration::from_secs(60), ..Limits::new(400) };
    let ports = ports_with(Some(ledger), limits).await;
    let to = ports.clients;
    let posted = post(to, "/v1/payloads", OCTETS, &vec![7; 128 * 1024]).await.json();
    let request = |close: &str| {
        format!(
            "GET /v1/payloads/{} HTTP/1.1\r\nHost: x\r\nAccept: application/json\r\n{close}\r\n",
            posted["id"].as_str().unwrap()
        )
    };
    let stuck = exhaust_share(to, &request(""), 150).await;
    // The flood's own address is refused when its share is used up, and only it.
    let close = request("Connection: close\r\n");
    let refused = whole(connect(2, to).await, &close).await;
    assert!(
        refused.starts_with("HTTP/1.1 503") && refused.contains("overloaded"),
        "{refused:.300}"
    );
    let honest = whole(connect(1, to).await, &close).await;
    assert!(honest.starts_with("HTTP/1.1 200"), "{honest}");
    drop(stuck);
    for round in 0.. {
        let answer = whole(connect(2, to).await, &close).await;
        if answer.starts_with("HTTP/1.1 200") {
            break;
        }
        assert!(round < 500, "the share did not come back: {answer}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vertex_that_nobody_reads_counts_as_a_payload_does() {
    let ledger = Arc::new(Fake::default());
    let topic = Topic::new("t".repeat(64)).unwrap();
    let leaf = |index| OutcomeLeaf {
        index,
        topic: Some(topic.clone()),
        payload: Hash([7; 32]),
        outcome: Outcome::Executed,
    };
    ledger.decide(Decided {
        sequence: Sequence(1),
        epoch: Epoch(0),
        chain_hash: Hash([8; 32]),
        time_ms: 1,
        lanes: vec![1],
        outcomes: (0..2_048).map(leaf).collect(),
        payloads: 2_048,
        bytes: 2_048,
    });
    let limits = Limits { share: 300, stall: Duration::from_secs(60), ..Limits::new(400) };
    let ports = ports_with(Some(ledger), limits).await;
    let to = ports.clients;
    let request = |close: &str| format!("GET /v1/vertices/2/1 HTTP/1.1\r\nHost: x\r\n{close}\r\n");
    let _stuck = exhaust_share(to, &request(""), 100).await;
    let refused = whole(connect(2, to).await, &request("Connection: close\r\n")).await;
    assert!(refused.contains("have not read yet"), "{refused:.300}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_two_addresses_leave_places_for_another() {
    let ports = ports_with(Some(Arc::default()), Limits::new(400)).await;
    let follow = async |last| {
        let mut stream = connect(last, ports.clients).await;
        stream.write_all(b"GET /v1/stream HTTP/1.0\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.0 200", "127.0.0.{last}");
        stream
    };
    let mut flood = Vec::new();
    for n in 0..127 {
        flood.push(follow(2 + n % 2).await);
    }
    // The second one needs the place of another stream.
    let _honest = (follow(1).await, follow(1).await);
    let mut rest = String::new();
    flood[0].read_to_string(&mut rest).await.unwrap();
    assert!(rest.contains("event: end") && rest.contains(r#""from":1"#), "{rest}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_most_four_lookups_go_on_at_one_time() {
    let ledger = Arc::new(Fake::default());
    let ports = ports_with(Some(ledger.clone()), Limits { share: 64, ..Limits::new(64) }).await;
    let to = ports.clients;
    let id = post(to, "/v1/payloads", OCTETS, b"x").await.json()["id"].as_str().unwrap().to_owned();
    *ledger.lookup_takes.lock().unwrap() = Duration::from_millis(10);
    let clients: Vec<_> = (0..40)
        .map(|_| {
            let path = format!("/v1/payloads/{id}");
            tokio::spawn(async move { crate::http::get(to, &path, "").await.status })
        })
        .collect();
    for client in clients {
        assert_eq!(client.await.unwrap(), 200);
    }
    assert_eq!(ledger.most_lookups.load(Ordering::SeqCst), 4);
}

#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "only blocking threads wait for this lock")]
async fn many_lookups_of_one_address_hold_up_another_one_by_little() {
    const FLOOD: usize = 300;
    let ledger = Arc::new(Fake::default());
    let limits = Limits { share: FLOOD, ..Limits::new(400) };
    let ports = ports_with(Some(ledger.clone()), limits).await;
    let to = ports.clients;
    let id = post(to, "/v1/payloads", OCTETS, b"x").await.json()["id"].as_str().unwrap().to_owned();
    *ledger.lookup_takes.lock().unwrap() = Duration::from_millis(20);
    let request = format!("GET /v1/payloads/{id} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    let done = Arc::new(AtomicUsize::new(0));
    // Queued lookups must not time out. A blocking task keeps the paused clock from advancing.
    let (_test_runs, test_ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || test_ended.recv());
    tokio::time::pause();
    // No lookup ends until the flood is sent, however long a busy host takes for that.
    let paused = ledger.lookup_takes.lock().unwrap();
    let mut flood = Vec::new();
    for _ in 0..FLOOD {
        let mut stream = connect(2, to).await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let done = Arc::clone(&done);
        flood.push(tokio::spawn(async move {
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await.unwrap();
            assert!(answer.starts_with(b"HTTP/1.1 200"));
            done.fetch_add(1, Ordering::SeqCst);
        }));
    }
    drop(paused);
    let honest = whole(connect(1, to).await, &request).await;
    assert!(honest.starts_with("HTTP/1.1 200"), "{honest}");
    let before = done.load(Ordering::SeqCst);
    assert!(before < FLOOD * 2 / 3, "{before} of the others' lookups came first");
    *ledger.lookup_takes.lock().unwrap() = Duration::ZERO;
    for client in flood {
        client.await.unwrap();
    }
}
