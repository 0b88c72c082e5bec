//! Callers that are silent, drip bytes or never read hold no place of others, and every place comes
//! back.

use crate::support::{LARGE, ask, connect, honest, raise_file_limit, serve, serve_by, until};
use cretoai_serve::{Arriving, Budget, Caller, Limits};
use http_body_util::Full;
use hyper::{Request, Response, StatusCode};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Shorter limits. The bounds are the same.
fn limits(places: usize) -> Limits {
    Limits { head: Duration::from_secs(30), stall: Duration::from_secs(1), ..Limits::new(places) }
}

/// Raises the soft limit of open files. Fails unless that allows `wanted` connections.
fn room_for(wanted: usize) {
    raise_file_limit();
    let text = std::fs::read_to_string("/proc/self/limits").unwrap();
    let line = text.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let soft: usize = line.split_whitespace().nth(3).unwrap().parse().unwrap();
    // Both ends are in this process, and under `cargo test` so are the other tests' connections.
    let needed = 2 * wanted + 2_000;
    assert!(soft >= needed, "this test needs {needed} open files, and `ulimit -Hn` is {soft}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_callers_of_many_addresses_do_not_keep_an_honest_one_out() {
    let places = 4_096;
    room_for(places);
    let served = serve(limits(places)).await;
    let mut silent = Vec::new();
    for n in 0..places + 200 {
        let from = 2 + (n % 8) as u8;
        silent.push(connect(from, served.at, None).await);
        if n % 500 == 0 || n > places {
            honest(1, served.at).await;
        }
    }
    until("an eviction", || served.counts.of("evicted") >= 200).await;
    honest(1, served.at).await;
    drop(silent);
}

#[tokio::test]
async fn a_port_tells_how_many_connections_are_open() {
    let served = serve(limits(64)).await;
    let open = |count| served.counts.open.load(Ordering::Relaxed) == count;
    let one = connect(1, served.at, None).await;
    let other = connect(2, served.at, None).await;
    until("two connections", || open(2)).await;
    drop(one);
    until("one connection", || open(1)).await;
    drop(other);
    until("no connection", || open(0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dripping_callers_do_not_keep_an_honest_one_out() {
    let served = serve(limits(64)).await;
    let mut dripping = Vec::new();
    for n in 0..200_u8 {
        let mut stream = connect(2 + n % 8, served.at, None).await;
        let head = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n";
        // Half of the callers drip their head, the others their body.
        let part = if n % 2 == 0 { head.to_owned() } else { format!("{head}\r\nx") };
        stream.write_all(part.as_bytes()).await.unwrap();
        dripping.push(stream);
        honest(1, served.at).await;
    }
    for stream in &mut dripping {
        // A closed one may refuse the byte.
        drop(stream.write_all(b"x").await);
    }
    honest(1, served.at).await;
    assert!(served.counts.of("evicted") >= 100, "{}", served.counts.of("evicted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_never_read_lose_their_places_and_their_memory_is_given_back() {
    let served = serve(limits(64)).await;
    let mut stuck: Vec<TcpStream> = Vec::new();
    for n in 0..64_u8 {
        let mut stream = connect(2 + n % 8, served.at, Some(4_096)).await;
        stream.write_all(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        stuck.push(stream);
    }
    honest(1, served.at).await;
    until("the end of every stuck answer", || {
        served.counts.of("stalled") + served.counts.of("evicted") >= 64
    })
    .await;
    // The system dropped its buffer, too: the reader finds a reset, not the rest of the answer.
    let mut read = Vec::new();
    let error = stuck[0].read_to_end(&mut read).await.expect_err("the answer was kept");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    honest(1, served.at).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_readers_of_four_addresses_leave_memory_for_another() {
    let budget = Budget::new(4 * LARGE);
    let service = move |request: Request<Arriving>| {
        let mut charge = budget.charge(*request.extensions().get::<Caller>().unwrap());
        let mut answer = Response::new(Full::default());
        if charge.grow(LARGE) {
            *answer.body_mut() = Full::new(charge.hold(vec![7; LARGE]));
        } else {
            *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        std::future::ready(answer)
    };
    let limits = Limits { stall: Duration::from_secs(60), ..limits(64) };
    let served = serve_by(limits, service).await;
    let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let mut slow = Vec::new();
    for from in 2..6 {
        let mut stream = connect(from, served.at, Some(4_096)).await;
        stream.write_all(request).await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200");
        slow.push(stream);
    }
    for round in 0.. {
        if ask(1, served.at, request).await.starts_with("HTTP/1.1 200") {
            break;
        }
        assert!(round < 500, "the slow readers hold everything");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    until("the end of one of them", || served.counts.of("evicted") == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_drips_is_cut_off_and_a_slow_one_is_served() {
    let served = serve(Limits { least: 64 * 1024, ..limits(64) }).await;
    let mut stream = connect(2, served.at, Some(4_096)).await;
    stream.write_all(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut byte = [0; 512];
    for _ in 0..1_000 {
        match stream.read(&mut byte).await {
            Ok(0) | Err(_) => break,
            Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    assert_eq!(served.counts.of("stalled"), 1);

    let served = serve(Limits { least: 1_024, ..limits(64) }).await;
    let mut stream = connect(2, served.at, Some(4_096)).await;
    let request = b"GET /large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let (mut piece, mut total) = ([0; 8_192], 0);
    loop {
        match stream.read(&mut piece).await.unwrap() {
            0 => break,
            got => total += got,
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    assert!(total > crate::support::LARGE, "{total}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reader_of_a_stream_may_pause_for_longer_and_not_for_ever() {
    let events = b"GET /events HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let served = serve(limits(64)).await;
    let mut stream = connect(2, served.at, Some(4_096)).await;
    stream.write_all(events).await.unwrap();
    // This port and the operating system both close any other answer after a second.
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    let mut read = Vec::new();
    stream.read_to_end(&mut read).await.unwrap();
    assert!(read.len() > crate::support::LARGE, "{}", read.len());

    let served = serve(Limits { stream: Duration::from_millis(1_500), ..limits(64) }).await;
    let mut stuck = connect(2, served.at, Some(4_096)).await;
    stuck.write_all(events).await.unwrap();
    until("the end of the stream", || served.counts.of("stalled") == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_answer_while_their_port_is_flooded() {
    let served = serve(Limits { keep_alive: false, ..limits(128) }).await;
    let to = served.at;
    let flood = tokio::spawn(async move {
        let mut held = std::collections::VecDeque::new();
        let mut from = 2;
        loop {
            held.push_back(connect(from, to, None).await);
            from = if from == 250 { 2 } else { from + 1 };
            if held.len() > 300 {
                held.pop_front();
            }
            tokio::task::yield_now().await;
        }
    });
    for _ in 0..50 {
        honest(1, to).await;
    }
    flood.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_at_work_from_one_address_leave_places_for_another() {
    let served = serve(limits(16)).await;
    let mut at_work = Vec::new();
    for _ in 0..4 {
        let mut stream = connect(2, served.at, None).await;
        stream.write_all(b"GET /sleep HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        at_work.push(stream);
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    let refused =
        ask(2, served.at, b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
    assert!(refused.contains("retry-after: 1") && refused.contains("too_many_connections"));
    honest(1, served.at).await;
    for stream in &mut at_work {
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200");
    }
    honest(2, served.at).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_callers_than_places_wait_and_are_served_in_turn() {
    // A busy host can delay a request beyond the default grace period, which `overload` tests.
    let served = serve(Limits { share: 8, grace: Duration::from_secs(60), ..limits(8) }).await;
    let to = served.at;
    let callers: Vec<_> = (0..40)
        .map(|_| {
            tokio::spawn(async move {
                let request = b"GET /sleep HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
                ask(1, to, request).await
            })
        })
        .collect();
    for caller in callers {
        assert!(caller.await.unwrap().ends_with("slept"));
    }
}

#[tokio::test]
async fn a_connection_that_is_too_old_ends_after_its_request() {
    let served = serve(Limits { age: Duration::from_millis(100), ..limits(8) }).await;
    let mut stream = connect(1, served.at, None).await;
    stream.write_all(b"GET /sleep HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("slept"), "{answer}");
}

#[tokio::test]
async fn a_connection_that_is_too_old_does_not_end_under_the_next_request() {
    let age = Duration::from_millis(400);
    let served = serve(Limits { age, ..limits(8) }).await;
    let mut streams = [connect(1, served.at, None).await, connect(1, served.at, None).await];
    let request = b"GET /bad HTTP/1.1\r\nHost: x\r\n\r\n";
    for stream in &mut streams {
        stream.write_all(request).await.unwrap();
    }
    tokio::time::sleep(2 * age).await;
    let [mut asking, _idle] = streams;
    asking.write_all(request).await.unwrap();
    let mut answers = String::new();
    asking.read_to_string(&mut answers).await.unwrap();
    assert_eq!(answers.matches("the service says no").count(), 2, "{answers}");
    let (_, last) = answers.split_once("the service says no").unwrap();
    assert!(last.to_lowercase().contains("connection: close"), "{answers}");
    // An idle one does not delay the end of the port.
    served.close.send_replace(true);
    tokio::time::timeout(Duration::from_secs(1), served.ended).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_stream_goes_on_although_its_connection_is_too_old() {
    let short = Duration::from_millis(100);
    let served = serve(Limits { age: short, overtime: short, ..limits(8) }).await;
    let mut stream = connect(1, served.at, Some(4_096)).await;
    stream.write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(10 * short).await;
    let mut read = Vec::new();
    stream.read_to_end(&mut read).await.unwrap();
    assert!(read.len() > LARGE, "{}", read.len());
}

#[tokio::test]
async fn closing_lets_requests_at_work_finish() {
    let served = serve(limits(8)).await;
    let mut stream = connect(1, served.at, None).await;
    stream.write_all(b"GET /sleep HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    served.close.send_replace(true);
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("slept"), "{answer}");
    served.ended.await.unwrap();
    assert!(TcpStream::connect(served.at).await.is_err());
}
