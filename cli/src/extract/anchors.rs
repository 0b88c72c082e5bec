//! Fetches the witnessed anchors of a period. Only `verify --policy` can judge them.

use crate::evidence::parse_duration;
use anyhow::{Result, ensure};
use cretoai_client::{Client, Credentials};
use cretoai_control::clock::unix_ms;
use cretoai_verify::{
    anchor::{Anchor, Thinning, WITNESSED_HEADER},
    extract::Cursor,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After this time, an idle chain's anchors close a period by themselves.
pub(super) const RECENT_MS: u64 = 20 * 60_000;
/// The default maximum delay, a poll every five minutes, and the tolerated skew.
pub(super) const DEFAULT_MARGIN: Duration = Duration::from_mins(21);
/// The most bytes of anchors that are downloaded, after any thinning.
const MAX_ANCHORS: u64 = 2 << 30;

#[derive(clap::Args, Clone)]
pub(super) struct Source {
    /// The URL of the archiver with the witnessed anchors, if no gateway relays them.
    #[arg(long, value_name = "URL")]
    anchor_log: Option<String>,
    /// How long to wait for witnesses to cosign the end of a recent period.
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = parse_duration)]
    wait: Duration,
    #[arg(skip)]
    thinning: Option<Thinning>,
}

/// The time of the first cosigned anchor that is not before `until`, in the newest origin's range.
pub(super) fn closing_time(text: &str, until: u64) -> Option<u64> {
    let own = format!("— {} ", text.lines().nth(1)?.split(' ').next()?);
    let mut newest = 0;
    for line in text.lines().skip(2).take_while(|line| *line != WITNESSED_HEADER) {
        match Anchor::parse(&line.split(' ').collect::<Vec<_>>()) {
            Some(anchor) => newest = newest.max(anchor.time_ms),
            None if newest >= until && !line.starts_with(&own) => return Some(newest),
            None => {}
        }
    }
    None
}

async fn download(
    client: &Client,
    since: u64,
    until: Option<u64>,
    mut thinning: Option<Thinning>,
) -> Result<Option<String>> {
    let until = until.map_or_else(String::new, |until| format!("&until={until}"));
    let (mut text, mut cursor) = (String::new(), Some(String::new()));
    while let Some(at) = cursor {
        let response = client.get(&format!("/v1/anchors?since={since}{until}{at}")).await?;
        // The chain has no witnesses.
        if response.status == 404 && at.is_empty() {
            return Ok(None);
        }
        let next = response.header(Cursor::HEADER).map(str::parse::<u64>).transpose()?;
        let page = response.octets()?;
        match &mut thinning {
            Some(thinning) => text += &thinning.thin(str::from_utf8(&page)?),
            None => text += str::from_utf8(&page)?,
        }
        let is_sound = text.starts_with(WITNESSED_HEADER) && !page.is_empty();
        ensure!(is_sound, "the server sent something else");
        ensure!(
            text.len() as u64 <= MAX_ANCHORS,
            "the anchors exceed 2 GiB; use `cretoai audit bundle`, or a shorter period"
        );
        cursor = next.map(|next| format!("&cursor={next}"));
    }
    Ok(Some(text))
}

impl Source {
    /// The same source, for a file with fewer cosignatures.
    pub(super) fn thinned(&self, thinning: Thinning) -> Self {
        Self { thinning: Some(thinning), ..self.clone() }
    }

    pub(super) const fn is_for_bundle(&self) -> bool {
        self.thinning.is_some()
    }

    /// Whether a failed download fails the command. A bundle would be incomplete without it.
    pub(super) const fn is_required(&self) -> bool {
        self.anchor_log.is_some() || self.is_for_bundle()
    }

    /// Adds the way around a failed download, if the command has one.
    pub(super) fn advise(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.is_for_bundle() {
            return error;
        }
        error.context("fetching the witnessed anchors (--no-anchors leaves them out)")
    }

    /// The file of anchors, unless the chain has no witnesses.
    pub(super) async fn fetch(
        &self,
        server: &Client,
        since: u64,
        until: Option<u64>,
    ) -> Result<Option<String>> {
        let direct =
            self.anchor_log.clone().map(|url| Client::new(&[url], &Credentials::default()));
        let direct = direct.transpose()?;
        let (client, start) = (direct.as_ref().unwrap_or(server), Instant::now());
        let mut backoff = Duration::from_millis(500);
        while let Some(end) = until.filter(|end| unix_ms().saturating_sub(*end) < RECENT_MS)
            && start.elapsed() < self.wait
            && let Some(text) = download(client, end, until, None).await?
            && closing_time(&text, end).is_none()
        {
            eprintln!("cretoai: waiting for a witness to cosign the end of the period");
            sleep(backoff.min(self.wait.saturating_sub(start.elapsed()))).await;
            backoff = (backoff * 3 / 2).min(Duration::from_secs(15));
        }
        let text = download(client, since, until, self.thinning.clone()).await?;
        ensure!(
            text.is_some() || direct.is_none(),
            "--anchor-log names no archiver with witnesses"
        );
        Ok(text)
    }
}
