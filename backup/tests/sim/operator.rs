//! A model of the operator's watermark, after `operator/src/backup/watermark.rs`: it renews that of
//! the newest verified backup without a look at the bucket, until a later backup fails.

use crate::{
    node::{Health, LEASE},
    world::World,
};
use cretoai_backup::create::Created;
use cretoai_control::archiver::{SetWatermark, Watermark, WatermarkSource};
use tokio::time::Instant;

/// The status of a verified CretoBackup.
pub struct Backup {
    watermark: Watermark,
    /// The program that verified it.
    job: usize,
    verified_at: Instant,
}

impl Backup {
    pub fn new(created: Created, job: usize) -> Self {
        let Created { first, expired, sequence, chain_hash, .. } = created;
        let first = if expired >= Some(first - 1) { 1 } else { first };
        Self {
            watermark: Watermark { first, sequence, chain_hash },
            job,
            verified_at: Instant::now(),
        }
    }
}

impl World {
    /// Sends the operator's watermark to all nodes, as the program `operator`.
    pub fn renew_watermark(&mut self, operator: usize) {
        if let Some(Backup { job, verified_at, .. }) = self.operator {
            // The verification is the check that precedes a renewal, but only for one lease.
            let job = &self.programs[job];
            let checked = if verified_at.elapsed() < LEASE { job.started } else { self.tick };
            let saw_mount_point = job.saw_mount_point;
            let program = &mut self.programs[operator];
            (program.job_started, program.saw_mount_point) = (checked, saw_mount_point);
        }
        let watermark = self.operator.as_ref().map(|backup| backup.watermark.clone());
        let request = SetWatermark { source: WatermarkSource::Backup, watermark };
        for node in 0..self.nodes.len() {
            if self.nodes[node].health != Health::Down {
                self.set_watermark(operator, node, &request);
            }
        }
    }
}
