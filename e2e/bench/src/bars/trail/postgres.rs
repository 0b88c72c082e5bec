//! One PostgreSQL server with its defaults, and indexes by id, time, subject and SHA-256.

use super::{Figures, Store, load, stop};
use crate::{bars::Bench, nodes::patiently};
use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    process::Stdio,
};
use tokio::{io::AsyncWriteExt, process::Command};

const SCHEMA: &str = "
    create table events (id bigserial primary key, at timestamptz default now(), event text);
    create index on events (at);
    create index on events ((event::json->>'subject'));
    create index on events (sha256(event::bytea));";
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

struct Postgres<'a> {
    binaries: &'a Path,
    /// The directory of the data and of the socket.
    home: &'a Path,
    user: u32,
}

impl Postgres<'_> {
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.binaries.join(name));
        command.uid(self.user).current_dir(self.home).kill_on_drop(true).env_clear();
        command.env("PGDATA", self.home).env("PGHOST", self.home).env("PGUSER", "postgres");
        command
    }

    async fn psql(&self, script: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<String> {
        let mut psql = self.command("psql");
        psql.args(["-AtqX", "--set=ON_ERROR_STOP=1"]);
        let mut psql =
            psql.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let input = psql.stdin.as_mut().context("psql has no input")?;
        for statement in script {
            input.write_all(statement.as_ref()).await?;
        }
        drop(psql.stdin.take());
        let output = psql.wait_with_output().await?;
        ensure!(output.status.success(), "psql: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }
}

impl Store for Postgres<'_> {
    async fn send(&self, requests: impl Iterator<Item = String>) -> Result<()> {
        let copy = |lines| format!("copy events (event) from stdin;\n{lines}\\.\n");
        self.psql(requests.map(copy)).await.map(drop)
    }

    async fn search(&self, subject: &str) -> Result<String> {
        self.psql([format!("select * from events where event::json->>'subject' = '{subject}'")])
            .await
    }
}

pub(super) async fn run(bench: &Bench<'_>, binaries: &Path) -> Result<Figures> {
    // The server's user may have no access to the clone, and /tmp may be in memory.
    let directory = tempfile::tempdir_in("/var/tmp")?;
    let home = directory.path();
    let user = Some(fs::metadata(home)?.uid()).filter(|user| *user != 0).unwrap_or(NOBODY);
    chown(home, Some(user), None)?;
    let store = Postgres { binaries, home, user };
    let init = store.command("initdb").args(["-NU", "postgres", "-E", "UTF8"]).output().await;
    let init = init.with_context(|| format!("starting initdb in {}", binaries.display()))?;
    ensure!(init.status.success(), "initdb: {}", String::from_utf8_lossy(&init.stderr));
    let log = File::create(bench.directory.join("postgres.log"))?;
    let server = store.command("postgres").args(["-h", "", "-k"]).arg(home).stderr(log).spawn()?;
    patiently(|| store.psql([SCHEMA])).await?;
    let loaded = load(bench, &store).await?;
    let bytes = store.psql(["select pg_total_relation_size('events')"]).await?.parse()?;
    let index_bytes = store.psql(["select pg_indexes_size('events')"]).await?.parse()?;
    stop(server).await?;
    loaded.figures(bytes, Some(index_bytes))
}
