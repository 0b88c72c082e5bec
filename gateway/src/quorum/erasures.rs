//! The erasure orders on which `w` nodes agree. Nodes mask their own responses, so the gateway needs
//! the orders only to list them, to warn of hidden entries, and to check the history reader.

use super::backend::QuorumBackend;
use cretoai_client::Answer;
use cretoai_erasure::{Masks, OrderList, PATH, TOPIC};
use cretoai_http_api::ApiError;
use cretoai_types::{PROTOCOL_3, Sequence, Topic};
use std::sync::Arc;

fn parse_orders(response: Answer) -> Option<OrderList> {
    response.json().ok()
}

impl QuorumBackend {
    fn cannot_have_orders(&self) -> bool {
        // A restored chain has its ancestor's orders at any protocol version.
        self.chain.members().validators.protocol < PROTOCOL_3 && self.chain.genesis.origin.is_none()
    }

    /// Whether any order hides an entry of a topic.
    ///
    /// Nodes keep the orders of pruned records, and an import needs them, or an overlapping file
    /// would publish a hidden event again. A node that joined later lacks some of those orders, so
    /// the nodes only have to agree on the result.
    pub(super) async fn is_topic_hidden(&self, topic: &Topic) -> Result<bool, ApiError> {
        let hides = |masks: &Masks| masks.topics(1..=u64::MAX).any(|it| it == topic.as_str());
        let first = self.chain.first();
        if first <= Sequence(1) || self.cannot_have_orders() {
            return Ok(hides(&*self.agreed_masks(first).await?));
        }
        let parse = |response| Some(hides(&Masks::from_iter(parse_orders(response)?.orders)));
        let path = format!("{PATH}?to={}", self.newest_sequence());
        self.read_with(&path, parse, |is_hidden, _| Some(is_hidden)).await
    }

    /// Returns the masks of the orders from `from` on. It asks the nodes only if the records that
    /// the gateway has followed do not show that the last result still holds.
    pub(super) async fn agreed_masks(&self, from: Sequence) -> Result<Arc<Masks>, ApiError> {
        let (chain, to) = (&self.chain, self.newest_sequence());
        if self.cannot_have_orders() || from.0 > to {
            return Ok(Arc::default());
        }
        let topic = Topic::new(TOPIC).map_err(|error| ApiError::internal(error.to_string()))?;
        let cached = chain.masks.borrow().clone().filter(|(known, _)| *known.start() <= from.0);
        let (start, next, masks) = match cached {
            Some((known, masks)) => (*known.start(), known.end() + 1, masks),
            None => (from.0, from.0, Arc::default()),
        };
        let (newer, kept) = chain.recent(next, 1, Some(&topic));
        let (start, masks) =
            if next > to || (kept <= next && newer.records.is_empty() && newer.next > to) {
                (start, masks)
            } else {
                let path = format!("{PATH}?from={from}&to={to}");
                let list = self.read_with(&path, parse_orders, |list, _| Some(list)).await?;
                (from.0, Arc::new(list.orders.into_iter().collect()))
            };
        chain.masks.send_replace(Some((start..=to, Arc::clone(&masks))));
        Ok(masks)
    }
}
