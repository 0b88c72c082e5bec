//! `cretoai status`: one node, its quorum and its disk.

use crate::{line, print, search::output::printable};
use anyhow::Result;
use cretoai_client::{Client, api::NodeStatus};
use cretoai_control::{
    forecast::{Forecast, size},
    report::{NodeReport, StorageStatus},
};

pub(crate) async fn run(client: &Client, json: bool) -> Result<()> {
    let response = client.get("/v1/status").await?;
    if json {
        return line::<NodeStatus>(response);
    }
    print(describe(&response.json::<NodeReport>()?).as_bytes())
}

/// A gateway is `ready` for Kubernetes as long as it can read. People expect that it can write too.
fn gateway_state(status: &NodeStatus) -> String {
    let connected = status.peers.iter().filter(|peer| peer.connected).count();
    let required = status.quorum.as_ref().map_or(0, |quorum| quorum.required as usize);
    if !status.ready {
        printable(&status.waiting_for)
    } else if status.storage_low {
        "refuses writes, because too many validators lack disk space".to_owned()
    } else if connected < required {
        format!("reaches {connected} of the {required} validators that a write needs")
    } else {
        "ready".to_owned()
    }
}

fn describe(report: &NodeReport) -> String {
    let status = &report.status;
    let quorum = status.quorum.as_ref().map_or_else(
        || "no quorum is known".to_owned(),
        |quorum| {
            format!(
                "a decision needs {} of {} validators, and {} may be faulty",
                quorum.required, quorum.members, quorum.fault_tolerance
            )
        },
    );
    // Only a node has a key of its own in its status. A gateway has no role, view or leader.
    let is_gateway = status.key_fingerprint.is_empty();
    let name = printable(&status.name);
    let version = printable(&status.version);
    let position = format!("sequence {}", status.sequence);
    let mut text = if is_gateway {
        let state = gateway_state(status);
        format!("{name} (gateway, {version}): {state}\n{position}, epoch {}\n", status.epoch)
    } else {
        let state = if status.ready { "ready".to_owned() } else { printable(&status.waiting_for) };
        format!(
            "{name} ({:?}, {version}): {state}\n{position}, view {}, epoch {}, led by {}\n",
            status.role,
            status.view,
            status.epoch,
            printable(status.leader.as_deref().unwrap_or("an unknown node")),
        )
    };
    text += &format!("{quorum}\n");
    if let Some(protocol) = report.chain_protocol {
        text += &format!("the chain runs protocol version {protocol}\n");
    }
    if let Some(backfill) = report.backfill {
        text += &format!("history: incomplete, {}% backfilled\n", backfill.percent());
    }
    if let Some(missing) = report.missing_records {
        text += &format!("history: no peer supplied the first {missing} records\n");
    }
    if let Some(wait) = &report.pruning_wait {
        text += &format!("pruning waits: {}\n", printable(&wait.detail));
    }
    if let Some(storage) = &report.storage {
        text += &format!("disk: {}\n", disk(storage));
    }
    if let Some(tail) = report.storage.and_then(|storage| storage.pending_tail) {
        text += &format!(
            "restore: records {} to {} of the old chain wait for `cretoai-node resubmit`\n",
            tail.first, tail.last
        );
    }
    text
}

fn disk(storage: &StorageStatus) -> String {
    let (used, available) = (size(storage.used_bytes), size(storage.available_bytes));
    let mut forecast = Forecast::from(storage).phrases("grows");
    if forecast.is_empty() {
        forecast.push("growth is not known yet".to_owned());
    }
    format!("{used} used, {available} available; {}", forecast.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_control::{api::QuorumStatus, report::Conversion};

    #[test]
    fn gateway_has_no_role_or_leader_and_is_ready_only_if_it_can_write() {
        let mut report = NodeReport::default();
        report.status.ready = true;
        assert!(describe(&report).starts_with(" (gateway, ): ready\nsequence 0, epoch 0\n"));

        let quorum = QuorumStatus { members: 4, required: 3, fault_tolerance: 1 };
        report.status.quorum = Some(quorum);
        assert!(describe(&report).contains("reaches 0 of the 3 validators"));

        report.status.storage_low = true;
        assert!(describe(&report).contains("refuses writes"));
    }

    #[test]
    fn protocol_and_disk_forecast_are_shown_if_the_server_reports_them() {
        let gateway = NodeReport::default();
        let quorum = describe(&gateway);
        assert_eq!(quorum.lines().count(), 3, "{quorum}");

        let new = StorageStatus {
            used_bytes: 2_000,
            available_bytes: 9 << 30,
            ..StorageStatus::default()
        };
        let conversion = Some(Conversion { sealed_records: 1, remaining_records: 3 });
        let growing = StorageStatus {
            growth_bytes_per_day: Some(412 << 20),
            days_until_full: Some(22),
            ..new
        };
        for (storage, forecast) in [
            (new, "growth is not known yet"),
            (StorageStatus { conversion, ..new }, "25% converted to segments"),
            (growing, "grows by 412 MiB a day; full in 22 days"),
        ] {
            let node =
                NodeReport { chain_protocol: Some(2), storage: Some(storage), ..gateway.clone() };
            let expected = format!(
                "{quorum}the chain runs protocol version 2\n\
                 disk: 2 KiB used, 9.0 GiB available; {forecast}\n"
            );
            assert_eq!(describe(&node), expected);
        }
    }
}
