//! Probes, many connections at once, and a server that stops.

use super::*;

#[tokio::test]
async fn probes_tell_life_from_readiness() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    assert_eq!(get(ports.probes, "/health", "").await.status, 200);
    let waiting = get(ports.probes, "/ready", "").await;
    assert_eq!(
        (waiting.status, String::from_utf8_lossy(&waiting.body).trim()),
        (503, "hears 1 of 4 validators")
    );
    ledger.ready.store(true, Ordering::Relaxed);
    assert_eq!(get(ports.probes, "/ready", "").await.status, 200);
    let metrics = get(ports.probes, "/metrics", "").await;
    assert!(
        metrics.status == 200
            && String::from_utf8_lossy(&metrics.body).contains("cretoai_sequence")
    );
    for ready in [true, false] {
        ledger.ready.store(ready, Ordering::Relaxed);
        let metrics = get(ports.probes, "/metrics", "").await.body;
        let line = format!("\ncretoai_ready {}\n", u8::from(ready));
        assert!(String::from_utf8_lossy(&metrics).contains(&line), "{line}");
    }
    assert_eq!(get(ports.probes, "/v1/status", "").await.status, 404);
}

#[tokio::test]
async fn stopping_lets_requests_at_work_finish_and_takes_no_new_ones() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    ledger.answers(Answer::Never);
    let to = ports.clients;
    let waiting =
        tokio::spawn(async move { post(to, "/v1/payloads?wait=5000", OCTETS, b"x").await });
    while ledger.waiting.lock().unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    ports.close.send_replace(true);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(TcpStream::connect(to).await.is_err(), "a new connection was taken");
    let client = ledger.waiting.lock().unwrap().pop().unwrap();
    client.send(place(Outcome::Executed)).unwrap();
    assert_eq!(waiting.await.unwrap().status, 200);
    for served in ports.served {
        tokio::time::timeout(Duration::from_secs(3), served).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn more_connections_than_places_wait_and_are_served_in_turn() {
    // A full port evicts a connection that sends no request within the grace period. These clients
    // share a thread with the server, so a busy host can delay them for longer than the default.
    let limits = Limits { share: 64, grace: Duration::from_secs(60), ..Limits::new(64) };
    let ports = ports_with(Some(Arc::default()), limits).await;
    let to = ports.clients;
    let clients: Vec<_> = (0..300_u32)
        .map(|n| {
            tokio::spawn(
                async move { post(to, "/v1/payloads", OCTETS, &n.to_be_bytes()).await.status },
            )
        })
        .collect();
    for client in clients {
        assert_eq!(client.await.unwrap(), 200);
    }
}
