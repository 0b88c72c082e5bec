//! Port 8080 of a node whose cluster has a gateway.

use super::*;
use hyper::Request;
use std::net::IpAddr;

#[tokio::test]
async fn port_8080_serves_the_gateway_alone_while_there_is_one() {
    let ports = ports(Some(Arc::default())).await;
    let (node, control) = (key(0).public_key().clone(), ControlClient::new(&key(200)).unwrap());
    let limit = Duration::from_secs(5);
    let address = format!("https://{}", ports.clients);
    let server = |own: u8, of: &PublicKey| {
        Server::known(&address, &key(own), Expect::Key(of.clone())).unwrap()
    };
    let path = "/v1/records";
    let [gateway, stranger] = [50, 51].map(|own| server(own, &node));
    let ask = async |server: &Server| server.get(path, limit).await.unwrap().status.as_u16();
    assert_eq!((ask(&gateway).await, ask(&stranger).await), (200, 200), "TLS is for everybody");
    assert_eq!(get(ports.clients, path, "").await.status, 200, "and so is plain HTTP");
    let other = server(50, key(1).public_key()).get(path, limit).await;
    assert!(other.is_err(), "the node proves its own key alone");

    let only = key(50).public_key().fingerprint();
    control.admit_gateway(ports.control, &node, Some(only)).await.unwrap();
    assert_eq!((ask(&gateway).await, ask(&stranger).await), (200, 503));
    let (status, code, _) = get(ports.clients, path, "").await.error();
    assert_eq!((status, code.as_str()), (503, "gateway_only"));
    let told = get(ports.clients, "/v1/status", "").await.json();
    assert_eq!(told["gateway"], only.to_string(), "the status is open");

    control.admit_gateway(ports.control, &node, None).await.unwrap();
    assert_eq!(get(ports.clients, path, "").await.status, 200);
}

#[tokio::test]
async fn only_the_gateway_may_ask_for_clients_of_other_addresses() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&ledger))).await;
    let (node, control) = (key(0).public_key().clone(), ControlClient::new(&key(200)).unwrap());
    let address = format!("https://{}", ports.clients);
    // With --ipv6-prefix, a gateway tells the hosts of one /64 apart.
    let (own, client) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 7]));
    let server = Server::known(&address, &key(50), Expect::Key(node.clone())).unwrap();
    let server = server.on_behalf_of(client);
    let submit = async || {
        let limit = Duration::from_secs(5);
        let told = server.post("/v1/payloads", b"x".to_vec(), 1 << 16, limit).await.unwrap();
        assert_eq!(told.status.as_u16(), 200);
        ledger.callers.lock().unwrap().pop().unwrap()
    };
    assert_eq!(submit().await, Some(Caller::from(own)));
    let gateway = key(50).public_key().fingerprint();
    control.admit_gateway(ports.control, &node, Some(gateway)).await.unwrap();
    assert_eq!(submit().await, Some(Caller::exact(client)));
}

#[tokio::test]
async fn a_client_of_a_node_that_takes_nothing_connects_anew_and_a_gateway_does_not() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&ledger))).await;
    let (node, control) = (key(0).public_key().clone(), ControlClient::new(&key(200)).unwrap());
    let address = format!("https://{}", ports.clients);
    let server = Server::known(&address, &key(50), Expect::Key(node.clone())).unwrap();
    let submit = async || {
        let limit = Duration::from_secs(5);
        let told = server.post("/v1/payloads", b"x".to_vec(), 1 << 16, limit).await.unwrap();
        (told.status.as_u16(), told.header("connection").map(str::to_owned))
    };
    assert_eq!(submit().await, (200, None));
    ledger.answers(Answer::NotReady);
    assert_eq!(submit().await, (503, Some("close".into())));
    let gateway = key(50).public_key().fingerprint();
    control.admit_gateway(ports.control, &node, Some(gateway)).await.unwrap();
    assert_eq!(submit().await, (503, None));
}

#[tokio::test]
async fn a_client_whose_payload_waits_at_a_node_without_a_quorum_connects_anew() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&ledger))).await;
    ledger.answers(Answer::Never);
    let address = format!("https://{}", ports.clients);
    let node = Expect::Key(key(0).public_key().clone());
    let server = Server::known(&address, &key(50), node).unwrap();
    let submit = async |path: &str, kind: &str, body: &'static str| {
        let request = Request::post(path).header("content-type", kind).body(body.into()).unwrap();
        let told = server.call(request, Duration::from_secs(5)).await.unwrap();
        (told.status.as_u16(), told.header("connection").map(str::to_owned))
    };
    let batch = r#"{"payloads":[{"data":"eA=="}]}"#;
    for (path, kind, body, status) in [
        ("/v1/payloads?wait=0", "application/octet-stream", "x", 202),
        ("/v1/payloads:batch?wait=0", "application/json", batch, 200),
    ] {
        ports.server.metrics.quorum_required.set(0);
        assert_eq!(submit(path, kind, body).await, (status, None));
        ports.server.metrics.quorum_required.set(3);
        assert_eq!(submit(path, kind, body).await, (status, Some("close".into())));
    }
}

#[tokio::test]
async fn a_stream_from_before_the_gateway_ends() {
    let ports = ports(Some(Arc::default())).await;
    let mut stream = TcpStream::connect(ports.clients).await.unwrap();
    stream.write_all(b"GET /v1/stream HTTP/1.0\r\nHost: x\r\n\r\n").await.unwrap();
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await.unwrap();
    assert_eq!(&begin, b"HTTP/1.0 200");
    let (node, control) = (key(0).public_key().clone(), ControlClient::new(&key(200)).unwrap());
    let only = key(50).public_key().fingerprint();
    control.admit_gateway(ports.control, &node, Some(only)).await.unwrap();
    let mut rest = String::new();
    let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut rest));
    read.await.expect("the stream ends").unwrap();
    assert!(rest.contains("rights"), "{rest}");
}

#[tokio::test]
async fn a_gateway_may_open_many_connections_at_once() {
    let ports = ports(Some(Arc::default())).await;
    let node = Expect::Key(key(0).public_key().clone());
    let server = Server::known(&format!("https://{}", ports.clients), &key(50), node).unwrap();
    // More than the handshakes that one address may make at a time.
    let ask = (0..32).map(|_| server.get("/v1/records", Duration::from_secs(10)));
    for answer in futures::future::join_all(ask).await {
        assert_eq!(answer.unwrap().status.as_u16(), 200);
    }
}

#[tokio::test]
async fn node_with_its_own_intake_accepts_no_relayed_entry() {
    let ports = ports(Some(Arc::default())).await;
    let metadata = cretoai_entry::Metadata { sender: "anonymous".into(), ..Default::default() };
    for (rules, is_refused) in [(None, false), (Some(cretoai_intake::Rules::default()), true)] {
        let request = hyper::Request::post("/v1/payloads?wait=0")
            .header("content-type", "application/octet-stream")
            .header(cretoai_http_api::RELAYED, "1")
            .body(metadata.inline(b"paid").unwrap().into());
        let router = client_api::router_with(Arc::clone(&ports.server), 0, rules, None);
        let status = router.handle(request.unwrap()).await.status();
        assert_eq!((status == 400, status.is_success()), (is_refused, !is_refused));
    }
}
