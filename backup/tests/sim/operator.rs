//! A model of the operator's watermark, after its `plan/components/watermark.rs`: it renews that of
//! the newest verified backup without a look at the bucket, until a later backup fails or the
//! product's rule ends that.

use crate::{node::Health, world::World};
use cretoai_archive_rules::watermark::is_renewed;
use cretoai_bucket::commands::create::Created;
use cretoai_control::archiver::{ArchiveIdentity, SetWatermark, Watermark, WatermarkSource};
use tokio::time::Instant;

/// The status of a verified CretoBackup.
pub struct Backup {
    watermark: Watermark,
    /// The program that verified it.
    job: usize,
    verified_at: Instant,
}

impl Backup {
    pub fn new((created, archive): (Created, Option<ArchiveIdentity>), job: usize) -> Self {
        let Created { first, expired, sequence, chain_hash, .. } = created;
        let first = if expired >= Some(first - 1) { 1 } else { first };
        Self {
            watermark: Watermark { first, sequence, chain_hash, archive },
            job,
            verified_at: Instant::now(),
        }
    }
}

impl World {
    /// Sends the operator's watermark to all nodes, as the program `operator`.
    pub fn renew_watermark(&mut self, operator: usize, has_archiver: bool) {
        self.operator.take_if(|backup| {
            let age = backup.verified_at.elapsed();
            cretoai_bucket::guard!(OperatorWatermarkExpires, !is_renewed(age, has_archiver))
        });
        if let Some(age) = self.operator.as_ref().map(|backup| backup.verified_at.elapsed()) {
            self.judge_age_of_verification(age, has_archiver);
        }
        // The verification is the check that precedes a renewal.
        let job = self.operator.as_ref().map_or(operator, |backup| backup.job);
        let checked = self.checked_for_watermark(job);
        self.programs[operator].mount_point = self.programs[job].mount_point;
        let watermark = self.operator.as_ref().map(|backup| backup.watermark.clone());
        let request = SetWatermark { source: WatermarkSource::Backup, watermark };
        for node in 0..self.nodes.len() {
            if self.nodes[node].health != Health::Down {
                self.set_watermark((operator, &checked), node, &request);
            }
        }
    }
}
