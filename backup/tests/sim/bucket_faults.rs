//! The faults of a bucket as a whole.

use crate::{
    bucket::{Bucket, Harm},
    contents::split,
    faults::Fault,
    scenario::Simulation,
    world::World,
};

impl World {
    /// Alters a new object if a bad write is due. It was never intact, so no check came too early.
    pub fn maybe_store_wrongly(&mut self, bucket: usize, path: &str) {
        let Some(left) = self
            .armed
            .bad_write
            .filter(|_| split(path).1 == "objects" || path.contains("/trash/objects."))
        else {
            return;
        };
        self.armed.bad_write = left.checked_sub(1);
        if left == 0 {
            self.damage(bucket, path, Harm::Altered);
            self.buckets[bucket].objects.get_mut(path).unwrap().harm(Harm::Altered, 0);
        }
    }
}

impl Simulation {
    /// Prepares a fault that a later request meets.
    pub fn arm(&mut self, fault: Fault) {
        let (armed, rng) = (&mut self.shared.lock().armed, &mut self.rng);
        match fault {
            Fault::BadWrite => armed.bad_write = Some(rng.range(0, 3)),
            Fault::PartialListing => {
                let directory = rng.pick(&["objects", "objects", "backups", "pages"]);
                armed.partial_listing = Some((directory, rng.range(0, 99) as usize));
            }
            _ => armed.refuses_deletes = !armed.refuses_deletes,
        }
    }

    /// Loses the objects that were written since some time, and brings back the deleted ones.
    pub async fn roll_bucket_back(&mut self) {
        if !self.is_steady().await {
            return;
        }
        let mut world = self.shared.lock();
        let since = if self.rng.percent(25) { 0 } else { self.rng.range(0, world.tick) };
        let index = world.destination;
        let Bucket { objects, deleted, .. } = world.buckets[index].clone();
        for (path, object) in &objects {
            if object.written() > since && object.is_listed() {
                world.damage(index, path, Harm::Lost);
                self.victim = Some(path.clone());
            }
        }
        for (path, object) in deleted {
            // A later rollback cannot return to a state that this one has discarded.
            if object.written() > since {
                world.deleted_at.insert((index, path.clone()), 0);
            }
            let is_back =
                (object.written()..world.deleted_at[&(index, path.clone())]).contains(&since);
            if is_back && !objects.contains_key(&path) {
                world.log(format_args!("  put back: {index}:{path} {}", object.contents));
                world.note_tampering(&path);
                world.buckets[index].objects.insert(path, object);
            }
        }
    }
}
