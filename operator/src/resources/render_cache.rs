//! Caches the objects of the last render parameters, to speed up tests.
//!
//! A simulated cluster is planned on every tick, and its parameters seldom change. Rendering is a
//! pure function of the parameters, so the cache changes no result.

use super::{DesiredObject, RenderParams};
use crate::{
    chain_identity::ChainIdentity,
    spec::{Cluster, Settings},
};
use std::cell::RefCell;

/// An owned copy of the parameters, with their small fields as text.
type CacheKey = (Cluster, ChainIdentity, Settings, String);

thread_local! {
    static LAST: RefCell<Option<(CacheKey, Vec<DesiredObject>)>> = const { RefCell::new(None) };
}

fn key_of(params: &RenderParams<'_>) -> CacheKey {
    // The pattern names every field, so that a new one cannot be left out of the key.
    let RenderParams {
        cluster,
        identity,
        settings,
        pod_count,
        quorum,
        others,
        foreign_pods,
        gateway_key,
        gateway_pin,
        gateway_serves,
        service_waits,
        running_image,
        kept_image,
        kept_gateway_image,
        numeric_target_port,
        claim_size,
        running_config,
        requires_zone_spread,
        min_zones,
    } = *params;

    let small = (
        (pod_count, quorum, others, foreign_pods, requires_zone_spread, min_zones),
        (gateway_key, gateway_pin, gateway_serves, service_waits, numeric_target_port),
        (running_image, kept_image, kept_gateway_image, claim_size, running_config),
    );
    (cluster.clone(), identity.clone(), settings.clone(), format!("{small:?}"))
}

/// Returns the objects for `params`, and calls `render` unless this thread's last call had the
/// same.
pub(super) fn get_or_render(
    params: &RenderParams<'_>,
    render: fn(&RenderParams<'_>) -> Vec<DesiredObject>,
) -> Vec<DesiredObject> {
    let key = key_of(params);
    LAST.with_borrow_mut(|last| {
        last.take_if(|(cached, _)| *cached != key);
        last.get_or_insert_with(|| (key, render(params))).1.clone()
    })
}
