//! Bounds the memory and the CPU of the intake, the routes that take events from log shippers.
//!
//! A [`Budget`] is a number of bytes of which each caller may use only a share. A [`Charge`] holds
//! some of them until it is dropped. A *decoder* decompresses a body and splits it into events.

use crate::{http::error::ApiError, write::retries::Retries};
use cretoai_serve::{Budget, Caller, Charge};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bytes of requests that are being received or stored, all callers together.
const BUDGET: usize = 192 << 20;
/// Further bytes for small requests, so that large ones cannot lock them out.
const RESERVE: usize = 16 << 20;
/// The largest charge that may use the reserve.
const SMALL_CHARGE: usize = 64 << 10;
/// The largest body that is received into the reserve.
const SMALL_BODY: u64 = 4 << 10;
/// The most requests that are decoded at a time. Their memory is charged only once its size is
/// known.
const DECODERS: usize = 2;

/// The resources that intake requests share.
pub(crate) struct Capacity {
    budget: Arc<Budget>,
    reserve: Arc<Budget>,
    pub(crate) decoders: Arc<Semaphore>,
    /// The progress of writes whose clients got no 200, kept for their retries.
    pub(crate) retries: Retries,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            budget: Budget::new(BUDGET),
            reserve: Budget::new(RESERVE),
            decoders: Arc::new(Semaphore::new(DECODERS)),
            retries: Retries::default(),
        }
    }
}

/// Returns the 503 for a request that the intake has no memory for.
pub(crate) fn out_of_memory() -> ApiError {
    ApiError::overloaded("the intake has reached its memory limit")
}

impl Capacity {
    /// Returns an empty charge for a body that announces this length. A small body is received into
    /// the reserve, and one of unknown length counts as large.
    pub(crate) fn charge_for_body(&self, caller: Caller, content_length: Option<u64>) -> Charge {
        let is_small = content_length.is_some_and(|bytes| bytes <= SMALL_BODY);
        let budget = if is_small { &self.reserve } else { &self.budget };
        budget.charge(caller)
    }

    /// Charges `bytes` to the caller. A small charge falls back to the reserve if the budget is
    /// full.
    pub(crate) fn charge(&self, caller: Caller, bytes: usize) -> Result<Charge, ApiError> {
        let mut charge = self.budget.charge(caller);
        if charge.grow(bytes) {
            return Ok(charge);
        }
        drop(charge);

        if bytes > SMALL_CHARGE {
            return Err(out_of_memory());
        }
        // The main budget is full, or this caller has used up its share of it.
        let mut charge = self.reserve.charge(caller);
        if charge.grow(bytes) { Ok(charge) } else { Err(out_of_memory()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    #[test]
    fn small_request_finds_memory_beside_large_ones_of_its_own_caller() {
        let capacity = Capacity::default();
        let caller = Caller::from(IpAddr::from([10, 0, 0, 1]));
        let large: Vec<Charge> =
            (0..).map_while(|_| capacity.charge(caller, 1 << 20).ok()).collect();
        assert_eq!(large.len() << 20, BUDGET / 4);
        assert!(!capacity.charge_for_body(caller, Some(1 << 20)).grow(1));
        assert!(capacity.charge_for_body(caller, Some(100)).grow(100));
        assert!(capacity.charge(caller, 1_000).is_ok());
    }
}
