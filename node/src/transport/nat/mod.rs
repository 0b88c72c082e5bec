//! NAT traversal: the external address (STUN) and relays (TURN).

pub(super) mod external_address;
pub(super) mod relay;
pub(super) mod stun;
pub(super) mod turn;
