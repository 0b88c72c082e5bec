//! Submits a payload, fetches its receipt, and verifies that against the chain's genesis.
//!
//! Usage: `receipt URL GENESIS-FILE`

use cretoai_client::{Client, Credentials, Naming, Submission};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Receipt, SignedGenesis};
use std::{env, error::Error, fs, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (Some(url), Some(genesis)) = (env::args().nth(1), env::args().nth(2)) else {
        return Err("usage: receipt URL GENESIS-FILE".into());
    };
    let genesis = SignedGenesis::decode(&fs::read(genesis)?)?;
    genesis.verify(&MlDsa87)?;

    let client = Client::new(&[url], &Credentials::default())?;
    let mut payload =
        Submission { data: "hello".into(), topic: None, naming: Naming::valid_for(TIMEOUT) };
    let status = client.submit_new(&mut payload, true, TIMEOUT).await?;

    let receipt = Receipt::decode(&client.receipt(&status.id).await?)?;
    receipt.verify(&genesis.genesis, &MlDsa87)?;
    println!("{receipt}");
    Ok(())
}
