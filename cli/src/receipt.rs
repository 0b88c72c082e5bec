//! `cretoai receipt`: saves the receipt of a payload.

use crate::{about, print, signed_points};
use anyhow::{Context, Result};
use cretoai_client::Client;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Receipt, SignedGenesis};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The payload's id.
    id: String,
    /// The file to write. The default is ID.receipt.
    #[arg(long)]
    file: Option<PathBuf>,
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let Options { id, file } = options;
    let bytes = about(client, "receipts", id, false).await?.success()?.body;
    let file = file.clone().unwrap_or_else(|| format!("{id}.receipt").into());
    std::fs::write(&file, &bytes).with_context(|| format!("writing {}", file.display()))?;
    let name = file.display().to_string();
    let text = if json { json!({ "file": name }).to_string() } else { name };
    print(format!("{text}\n").as_bytes())?;
    match verified(client, &bytes).await {
        Ok(Some(verified)) => signed_points::note(home, &verified),
        Ok(None) => {}
        Err(error) => signed_points::not_kept(&error),
    }
    Ok(())
}

/// Verifies the receipt with the genesis that the server sends. A lying server could send a genesis
/// of its own, so this only establishes the signed point that servers of this chain must have.
async fn verified(client: &Client, receipt: &[u8]) -> Result<Option<Receipt>> {
    let genesis = client.get("/v1/genesis").await?.success()?.body;
    let signed = SignedGenesis::decode(&genesis).ok();
    let signed = signed.filter(|signed| signed.verify(&MlDsa87).is_ok());
    let decoded = Receipt::decode(receipt).ok();
    Ok(signed.zip(decoded).and_then(|(signed, receipt)| {
        receipt.verify(&signed.genesis, &MlDsa87).is_ok().then_some(receipt)
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::{Arguments, run};
    use clap::Parser;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    #[tokio::test]
    async fn a_receipt_is_saved_even_if_the_server_is_behind_and_gives_no_genesis() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for round in 0.. {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 4096];
                let size = stream.read(&mut request).await.unwrap();
                let answer = if round == 0 {
                    "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n{\"type\":\"\",\"title\":\"\",\
                     \"status\":404,\"detail\":\"\",\"code\":\"unknown_payload\"}"
                } else if request[..size].starts_with(b"GET /v1/receipts/a ") {
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 5\r\n\r\nproof"
                } else {
                    "HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
                };
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let (home, file) = (folder.path().join("home"), folder.path().join("a.receipt"));
        let flags = [("--server", server.as_str()), ("--home", home.to_str().unwrap())];
        let flags = flags.into_iter().flat_map(|(flag, value)| [flag, value]);
        let verb = ["receipt", "a", "--file", file.to_str().unwrap()];
        let arguments = Arguments::parse_from(["cretoai"].into_iter().chain(flags).chain(verb));
        run(&arguments).await.unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"proof");
    }
}
