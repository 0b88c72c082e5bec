//! An auditor's monitor watches the shared cluster during a scenario, and must vouch for all of it.

use super::{
    attacker::{Folder, genesis},
    lab::Lab,
};
use crate::k8s::{program, until};
use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use std::{process::Stdio, time::Duration};
use tokio::process::Command;

pub(super) async fn during(
    lab: &mut Lab,
    scenario: impl AsyncFnOnce(&mut Lab) -> Result<String>,
) -> Result<String> {
    let (directory, binary) = (Folder::new()?, std::path::absolute(&lab.settings.client_binary)?);
    directory.write("genesis", &genesis(&lab.cluster).await?)?;
    let server = format!("http://{}", lab.cluster.service_address().await?);
    let cretoai = |arguments: &str| {
        let mut command = Command::new(&binary);
        command.args(arguments.split(' ')).current_dir(directory.place(".")).kill_on_drop(true);
        command.envs([
            ("CRETO_SERVER", server.as_str()),
            ("CRETO_HOME", "home"),
            ("NO_PROXY", "*"),
        ]);
        command
    };
    let since = Timestamp::now().as_millisecond();
    let mut monitor = cretoai("monitor --genesis=genesis --interval=2s");
    let mut monitor = monitor.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    // A period without a sighting before its end is unwitnessed.
    let anchors = directory.place("chain.anchors");
    until(Duration::from_secs(60), "the first anchor", || async {
        let has_anchor =
            std::fs::read_to_string(&anchors).is_ok_and(|text| text.lines().count() > 1);
        Ok(if has_anchor { Ok(()) } else { Err("the monitor has none".to_owned()) })
    })
    .await?;
    let figures = scenario(lab).await?;
    ensure!(monitor.try_wait()?.is_none(), "the monitor of an honest chain has exited");
    let end = Timestamp::now().as_millisecond();
    let extract = format!("extract --topic=audit --since={since} --until={end} --margin=1m");
    let verify = "verify audit.extract --genesis=genesis --anchors=chain.anchors --max-delay=2m";
    until(Duration::from_secs(60), "the verdict", || async {
        program(&mut cretoai(&extract)).await?;
        let report = program(&mut cretoai(verify)).await.unwrap_or_else(|error| error.to_string());
        Ok(if report.contains("verdict: witnessed") { Ok(()) } else { Err(report) })
    })
    .await?;
    Ok(format!("{figures}; witnessed by a monitor"))
}
