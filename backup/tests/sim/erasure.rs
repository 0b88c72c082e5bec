//! The administrator hides and shows events, and reads them back.

use crate::{
    bucket::Harm,
    checker::IssuedOrder,
    contents::split,
    faults::Fault,
    ledger::EVENT,
    scenario::{ROUND, Simulation},
};
use cretoai_erasure::{Order, Reason, Span, TOPIC, Target, Verb};
use cretoai_http_api::ReadBackend;
use cretoai_types::Sequence;
use cretoai_verify::extract::{Cursor, Scope};

impl Simulation {
    pub async fn maybe_order(&mut self) {
        if self.order_rng.as_mut().is_some_and(|rng| rng.percent(15)) {
            self.order().await;
        }
    }

    /// Records an order, which may lack its signature. The seed's faults may then aim at it.
    pub async fn order(&mut self) {
        let Some(rng) = &mut self.order_rng else { return };
        let reads = rng.percent(50);
        let fault = Some(rng.pick(&[Fault::Damage, Fault::Disaster]))
            .filter(|fault| self.faults.contains(fault) && rng.percent(40));
        self.shared.with(|world| {
            let (end, earlier) = (world.ledger.end(), rng.choose(&world.orders));
            let shown = earlier
                .map(|order| *order.records.start())
                .filter(|first| *first <= end && rng.percent(35));
            let first = shown.unwrap_or_else(|| rng.range(1, end));
            let last = end.min(first + rng.pick(&[0, 0, 2, 9]));
            let (hides, is_signed) = (shown.is_none(), rng.percent(85));
            // A person's clock dates an order. Unlike the ledger's time, no restore sets it back.
            let time_ms = world.ledger.next_time_ms(world.now_ms()) + world.orders.len() as u64;
            let time_ms = time_ms.max(world.last_order_ms + 1);
            let order = Order {
                time_ms,
                verb: if hides { Verb::Hide } else { Verb::Show },
                reason: Reason::Secret,
                targets: vec![Target {
                    topic: "audit".into(),
                    spans: vec![Span { first: (first, 0), last: (last, 0) }],
                }],
            };
            world.log(format_args!("{:?} {first}..={last}, signed: {is_signed}", order.verb));
            let data = world.ledger.encode_order(order, is_signed);
            if world.append(1, TOPIC, &data) && is_signed {
                world.last_order_ms = time_ms;
                world.orders.push(IssuedOrder {
                    chain: world.ledger.chain_id.to_string(),
                    sequence: end + 1,
                    hides,
                    records: first..=last,
                    is_discarded: false,
                    is_forgotten: false,
                    faults: 0,
                    archived_in: [].into(),
                });
            }
        });
        if let Some(fault) = fault {
            self.archive_now().await;
            match fault {
                Fault::Damage => self.damage_newest_order(),
                _ => {
                    self.lose_all_nodes(100).await;
                    self.archive_now().await;
                }
            }
        }
        if reads || fault.is_some() {
            self.scheduler.run_for(ROUND).await;
            self.read_history().await;
        }
    }

    async fn archive_now(&mut self) {
        if self.config.has_schedule {
            self.back_up(0, &self.normal());
        }
        self.scheduler.run_for(ROUND).await;
        self.scheduler.settle().await;
    }

    /// Damages most of the objects that have the order or its record, and restarts the reader.
    fn damage_newest_order(&mut self) {
        let mut world = self.shared.lock();
        let (Some(rng), Some(order)) = (&mut self.order_rng, world.orders.last()) else { return };
        let bucket = world.destination;
        let objects = world.buckets[bucket].objects.iter().filter(|(path, object)| {
            object.is_intact()
                && (object.holds(order.sequence) || order.has_name(split(path).2))
                && rng.percent(80)
        });
        for path in objects.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            world.damage(bucket, &path, rng.pick(&[Harm::Lost, Harm::Emptied, Harm::Altered]));
            self.victim = Some(path);
        }
        self.reader = None;
    }

    /// Asks the reader for the event in a record, and judges whether it comes with its content.
    pub async fn read_event(&self, backend: &impl ReadBackend, sequence: u64) {
        if self.order_rng.is_none()
            || self.shared.with(|world| {
                world.mount_point.is_some() || !world.ledger.get(sequence).unwrap().is_event
            })
        {
            return;
        }
        let scope = Scope { topic: "audit".parse().unwrap(), since_ms: 0, until_ms: None };
        let cursor = Cursor { sequence: Sequence(sequence), frames: 0, last: Sequence(sequence) };
        if let Ok(page) = backend.extract_page(scope, cursor).await {
            let has_content = page.bytes.windows(EVENT.len()).any(|bytes| bytes == EVENT);
            self.shared.lock().judge_served_event(sequence, has_content);
        }
    }
}
