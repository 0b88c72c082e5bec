//! Exports, which a gateway makes of binary pages, against searches, which it makes of JSON.

use super::{Caller, JSON, OCTETS, TEXT, cluster};
use cretoai_client::{Client, Credentials, Query};
use cretoai_search::Table;
use serde_json::{Value, json};

/// The lines of a search in pages of three entries, and how many of them came in frames.
async fn lines(
    client: &Client,
    query: &Query,
    (format, columns): (&str, &[String]),
    uses_frames: bool,
) -> (Vec<u8>, u64) {
    let table = Table::new(format.parse().unwrap(), columns);
    let mut entries = client.search(query.clone().with("limit", 3));
    let (mut out, mut framed) = (table.header(), 0);
    while let Some(entry) = entries.next().await.unwrap() {
        table.write(&mut out, &entry, entries.details());
        if uses_frames && let Some(mut export) = entries.export(format, columns).await {
            while let Some((frame, lines)) = export.next().await {
                framed += frame.entries;
                out.extend_from_slice(&lines);
            }
        }
    }
    (out, framed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_and_its_frames_have_the_lines_of_a_search() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    let order = |n: u64| json!({ "order": n, "clerk": "ada", "ts": 1_767_225_600 + n * 3 % 7 });
    let orders = (0..7).map(order).collect::<Value>().to_string();
    root.ingest("orders", &[JSON], orders.as_bytes()).await;
    root.ingest("till", &[TEXT], b"bo paid\nK\xf6ln").await;
    root.ingest("people", &[TEXT], b"born 1970").await;
    root.ingest("files", &[OCTETS], &vec![b'x'; 140_000]).await;
    root.ingest("orders", &[JSON], orders.as_bytes()).await;
    let credentials = Credentials { token: Some("root".into()), ..Credentials::default() };
    let client = Client::new(&[format!("http://{}", cluster.gateway)], &credentials).unwrap();
    for (query, format, columns) in [
        (Query::new(), "jsonl", ""),
        (Query::new(), "jsonl", "event cursor topic sender recordTime clerk"),
        (Query::new().with("order", "desc"), "csv", "actor eventTime"),
        (Query::new(), "jsonl", "cursor topic sender recordTime clerk order ts"),
        (Query::new(), "csv", "cursor action"),
        (Query::new().matching("order:>2").with("order", "desc"), "csv", "order eventTime address"),
        (Query::new().with("sort", "eventTime"), "csv-exact", "id"),
        (Query::new().matching("clerk:ada"), "jsonl", "subject"),
        (Query::new().topic("orders"), "jsonl", "sha256"),
    ] {
        let columns: Vec<String> = columns.split_whitespace().map(String::from).collect();
        let (expected, _) = lines(&client, &query, (format, &columns), false).await;
        let mut path = format!("/v1/export?{}", query.clone().with("format", format));
        path.extend(columns.iter().map(|column| format!("&column={column}")));
        assert!(root.get(&path).await.body == expected, "{path}");
        let (mixed, framed) = lines(&client, &query, (format, &columns), true).await;
        assert!(mixed == expected && framed > 0, "{path}: {framed} in frames");
    }
}
