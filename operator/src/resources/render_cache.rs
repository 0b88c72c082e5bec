//! Remembers the objects of the last blueprint, for tests.
//!
//! A simulated history plans on every tick, and its blueprint seldom changes. Rendering is a pure
//! function of the blueprint, so the cache changes no result.

use super::{Blueprint, Wanted};
use crate::cluster::{
    identity::ChainIdentity,
    validate::{Cluster, Settings},
};
use std::cell::RefCell;

/// An owned copy of a blueprint, with its small fields as text.
type CacheKey = (Cluster, ChainIdentity, Settings, String);

thread_local! {
    static LAST: RefCell<Option<(CacheKey, Vec<Wanted>)>> = const { RefCell::new(None) };
}

fn key_of(blueprint: &Blueprint<'_>) -> CacheKey {
    // The pattern names every field, so that a new one cannot be left out of the key.
    let Blueprint {
        cluster,
        identity,
        settings,
        places,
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
        nodes_reload,
        requires_zone_spread,
        min_zones,
    } = *blueprint;
    let small = (
        (places, quorum, others, foreign_pods, requires_zone_spread, min_zones),
        (gateway_key, gateway_pin, gateway_serves, service_waits, numeric_target_port),
        (running_image, kept_image, kept_gateway_image, claim_size, running_config, nodes_reload),
    );
    (cluster.clone(), identity.clone(), settings.clone(), format!("{small:?}"))
}

pub(super) fn get_or_render(
    blueprint: &Blueprint<'_>,
    render: fn(&Blueprint<'_>) -> Vec<Wanted>,
) -> Vec<Wanted> {
    let key = key_of(blueprint);
    LAST.with_borrow_mut(|last| {
        last.take_if(|(cached, _)| *cached != key);
        last.get_or_insert_with(|| (key, render(blueprint))).1.clone()
    })
}
