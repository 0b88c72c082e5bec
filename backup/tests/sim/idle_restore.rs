//! A restored chain gets its first backup before its first record.

use crate::{
    scenario::Simulation,
    violation::{Actor, Cause, Invariant},
};
use cretoai_bucket::BackupError;

impl Simulation {
    /// No later backup may take that one for a fork.
    pub async fn restore_and_stay_idle(&mut self) {
        if !self.is_steady().await {
            return;
        }
        self.stop_services();
        if let Ok(records) = self.restore_newest().await {
            self.shared.lock().continue_from(&records);
            self.back_up_without_a_conflict().await;
            self.back_up_without_a_conflict().await;
            self.write();
            self.back_up_without_a_conflict().await;
        }
        self.supervise();
    }

    async fn back_up_without_a_conflict(&mut self) {
        let backup = self.back_up(0, &self.normal());
        let Err(error) = self.finish(backup).await else { return };
        if matches!(error.downcast_ref(), Some(BackupError::Conflict { .. })) {
            self.shared.lock().violate((Invariant::Heals, Actor::Backup, Cause::FalseAlarm), error);
        }
    }
}
