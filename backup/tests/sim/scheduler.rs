//! Runs programs one request at a time, in an order that the seed chooses.
//!
//! Every request to a bucket or a node waits here. Paused time advances only once all tasks and
//! blocking threads are idle, so after a sleep the set of waiting requests does not depend on how
//! the threads were scheduled.

use crate::{
    rng::Rng,
    violation::Actor,
    world::{Shared, World},
};
use std::{collections::BTreeMap, fmt, time::Duration};
use tokio::{
    sync::oneshot,
    task::{AbortHandle, JoinHandle, spawn_local},
    time::{Instant, sleep, timeout_at},
};

/// The time that each request takes.
const LATENCY: Duration = Duration::from_millis(1);
/// The requests after which a call returns early, because a program may be in a retry loop.
const MAX_REQUESTS: u64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    FailBefore,
    /// The request takes effect, but its response is lost.
    FailAfter,
    /// This many consecutive requests fail.
    Outage(u64),
    Kill,
    /// The program freezes while it deletes an object, and goes on up to days later.
    Freeze,
    /// The program dies, but its request arrives up to days later.
    Late,
}

/// A disruption that hits a program after so many more requests.
#[derive(Clone, Copy, Debug)]
pub struct Trigger {
    pub disruption: Disruption,
    pub after: u64,
    pub counts_only_writes: bool,
}

pub struct Program {
    pub actor: Actor,
    pub trigger: Option<Trigger>,
    /// Since when its requests are held back, and why.
    pub frozen: Option<(Instant, Disruption)>,
    pub has_all_keys: bool,
    pub started: u64,
    /// The tick at which its current job or merge began to look at the bucket.
    pub job_started: u64,
    /// The tick at which it last listed the objects.
    pub listed: u64,
    /// The time until which the manual lets it reuse that listing.
    pub listing_expires_at: Instant,
    /// The tick of the listing that its current merge may reuse, or else [`Self::job_started`].
    pub job_checked: u64,
    /// The tick at which it last listed the marks of unreadable objects.
    pub marks_listed: u64,
    pub marks_listed_at: Instant,
    /// The tick at which it last read each intact object, by bucket and path.
    pub reads: BTreeMap<(usize, String), u64>,
    /// The last mount point that it took for the destination.
    pub mount_point: Option<usize>,
    /// The damaged objects that it has read since it was last disrupted: bucket, path and the tick
    /// of the damage.
    pub met: Vec<(usize, String, u64)>,
    /// `None` for a program whose requests do not wait, because they block a thread.
    task: Option<AbortHandle>,
}

impl Program {
    pub fn is_running(&self) -> bool {
        self.frozen.is_none() && self.task.as_ref().is_some_and(|task| !task.is_finished())
    }
}

pub struct Request {
    program: usize,
    label: String,
    response: oneshot::Sender<Option<Disruption>>,
}

/// One program's access to the world.
#[derive(Clone, Debug)]
pub struct Process {
    pub shared: Shared,
    pub id: usize,
}

impl Process {
    /// Waits for the turn of a request, and then applies its `effect`. Returns `None` if it fails.
    pub async fn request<T>(
        &self,
        label: String,
        effect: impl FnOnce(&mut World) -> T,
    ) -> Option<T> {
        let (response, turn) = oneshot::channel();
        self.shared.with(|world| match world.programs[self.id].task {
            Some(_) => world.pending.push(Request { program: self.id, label, response }),
            None => response.send(fire(&mut world.programs[self.id].trigger, &label)).unwrap(),
        });
        self.shared.activity.notify_one();
        let disruption = turn.await.ok()?;
        let mut world = self.shared.lock();
        world.next_tick();
        let result =
            matches!(disruption, None | Some(Disruption::FailAfter)).then(|| effect(&mut world));
        if disruption.is_some() {
            world.programs[self.id].met.clear();
            return None;
        }
        result
    }

    pub fn log(&self, line: impl fmt::Display) {
        self.shared.lock().log_as(self.id, line);
    }
}

impl World {
    pub fn log_as(&mut self, program: usize, line: impl fmt::Display) {
        let actor = self.programs[program].actor;
        self.log(format_args!("  {actor:?}#{program} {line}"));
    }

    pub fn kill(&mut self, program: usize) {
        self.programs[program].task.iter().for_each(AbortHandle::abort);
        self.programs[program].met.clear();
    }

    /// Delivers the requests of the programs that have been frozen for at least this long.
    pub fn thaw(&mut self, age: Duration) {
        for id in 0..self.programs.len() {
            let Some((_, why)) = self.programs[id].frozen.take_if(|(at, _)| at.elapsed() >= age)
            else {
                continue;
            };
            self.log_as(id, "is heard again");
            let requests =
                Vec::from_iter(self.stalled.extract_if(.., |request| request.program == id));
            let mut requests = requests.into_iter();
            // A timeout of the program may have cancelled the request.
            requests.next().unwrap().response.send(None).unwrap_or(());
            self.pending.extend(requests);
            // Another archiver has taken the place of a frozen one.
            if why == Disruption::Late || self.programs[id].actor == Actor::Archiver {
                self.programs[id].trigger = Some(Trigger {
                    disruption: Disruption::Kill,
                    after: 0,
                    counts_only_writes: false,
                });
            }
        }
    }

    /// Whether a program is in the middle of its work.
    pub fn is_busy(&self) -> bool {
        let is_job = |program: &Program| program.actor != Actor::Archiver && program.is_running();
        !self.pending.is_empty() || self.programs.iter().any(is_job)
    }
}

pub struct Scheduler {
    shared: Shared,
    rng: Rng,
    /// The program of the last request. It tends to keep its turn, so that one program can do much
    /// between two requests of another.
    current: usize,
    tasks: Vec<JoinHandle<()>>,
    /// A hash of all requests in their order.
    pub digest: blake3::Hasher,
}

impl Scheduler {
    pub fn new(shared: Shared, seed: u64) -> Self {
        let (rng, digest) = (Rng::new(seed, "schedule"), blake3::Hasher::new());
        Self { shared, rng, current: 0, tasks: Vec::new(), digest }
    }

    /// Adds a program. Its requests take effect at once, unless it is [spawned](Self::spawn).
    pub fn register(&self, actor: Actor, trigger: Option<Trigger>) -> Process {
        let mut world = self.shared.lock();
        let tick = world.next_tick();
        world.programs.push(Program {
            actor,
            trigger,
            frozen: None,
            has_all_keys: true,
            started: tick,
            job_started: tick,
            listed: tick,
            listing_expires_at: Instant::now(),
            job_checked: tick,
            marks_listed: tick,
            marks_listed_at: Instant::now(),
            reads: BTreeMap::new(),
            mount_point: None,
            met: Vec::new(),
            task: None,
        });
        Process { shared: self.shared.clone(), id: world.programs.len() - 1 }
    }

    pub fn spawn(&mut self, process: &Process, work: impl Future<Output = ()> + 'static) {
        let (Process { shared, id }, work) = (process.clone(), Box::pin(work));
        let task = spawn_local(async move {
            work.await;
            shared.lock().note_met_damage(id);
            shared.activity.notify_one();
        });
        self.shared.lock().programs[id].task = Some(task.abort_handle());
        self.tasks.push(task);
    }

    /// Runs until `duration` has passed and no program is busy.
    pub async fn run_for(&mut self, duration: Duration) {
        self.run(duration, MAX_REQUESTS).await;
    }

    /// Runs until no program is busy.
    pub async fn settle(&mut self) {
        self.run_for(Duration::ZERO).await;
    }

    /// Like [`Self::run_for`], but stops after `requests`, in the middle of whatever runs.
    pub async fn run(&mut self, duration: Duration, mut requests: u64) {
        let end = Instant::now() + duration;
        loop {
            sleep(LATENCY).await;
            self.shared.lock().pending.retain(|request| !request.response.is_closed());
            if requests == 0 {
                break;
            }
            if self.grant_next() {
                requests -= 1;
                continue;
            }
            let is_due = Instant::now() >= end;
            if is_due && !self.shared.lock().is_busy() {
                break;
            }
            let deadline = if is_due { end + Duration::from_hours(1) } else { end };
            let woken = timeout_at(deadline, self.shared.activity.notified()).await;
            assert!(woken.is_ok() || !is_due, "a job hangs");
        }
        for task in self.tasks.extract_if(.., |task| task.is_finished()) {
            if let Err(error) = task.await {
                assert!(error.is_cancelled(), "{error}");
            }
        }
    }

    /// Lets one waiting request proceed, or disrupts it. Returns false if none waits.
    fn grant_next(&mut self) -> bool {
        let mut world = self.shared.lock();
        let World { pending, stalled, programs, .. } = &mut *world;
        stalled
            .extend(pending.extract_if(.., |request| programs[request.program].frozen.is_some()));
        if world.pending.is_empty() {
            return false;
        }
        world.pending.sort_by(|a, b| (a.program, &a.label).cmp(&(b.program, &b.label)));
        let mut candidates: Vec<usize> = (0..world.pending.len()).collect();
        let is_current = |index: &usize| world.pending[*index].program == self.current;
        if candidates.iter().any(is_current) && self.rng.percent(90) {
            candidates.retain(is_current);
        }
        let Request { program, label, response } = world.pending.remove(self.rng.pick(&candidates));
        self.current = program;
        self.digest.update(&program.to_le_bytes()).update(label.as_bytes());
        let disruption = fire(&mut world.programs[program].trigger, &label);
        if let Some(disruption) = disruption {
            world.log_as(program, format_args!("{label}: {disruption:?}"));
        }
        match disruption {
            Some(Disruption::Kill) => world.kill(program),
            Some(why @ (Disruption::Freeze | Disruption::Late)) => {
                world.programs[program].frozen = Some((Instant::now(), why));
                world.stalled.push(Request { program, label, response });
            }
            disruption => response.send(disruption).unwrap(),
        }
        true
    }
}

/// Counts a request, and returns the disruption that is due.
fn fire(slot: &mut Option<Trigger>, label: &str) -> Option<Disruption> {
    let trigger = slot.as_mut()?;
    if trigger.counts_only_writes && !label.starts_with("PUT") && !label.starts_with("DELETE") {
        return None;
    }
    if trigger.disruption == Disruption::Freeze
        && !(label.starts_with("DELETE")
            && label.contains("objects")
            && !label.contains("/probes/"))
    {
        return None;
    }
    if trigger.after > 0 {
        trigger.after -= 1;
        return None;
    }
    let disruption = trigger.disruption;
    *slot = match disruption {
        Disruption::Outage(left @ 2..) => Some(Trigger {
            disruption: Disruption::Outage(left - 1),
            after: 0,
            counts_only_writes: false,
        }),
        _ => None,
    };
    Some(disruption)
}
