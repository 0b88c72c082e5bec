//! The start of a chain that continues a backup, and the directory that `cretoai-node init` makes.

use crate::{api::decode_base64, archive::Restored};
use cretoai_types::{DEFAULT_PROTOCOL, Hash, Origin, PROTOCOL_4, REMEMBERED_MS, decode};
use serde::{Deserialize, Serialize};

/// The signed genesis, in the directory of the chain and in the data directory of each node.
pub const GENESIS_FILE: &str = "genesis";
/// The admin key, in the directory of the chain.
pub const ADMIN_KEY: &str = "admin/admin.key";
/// The control key, in the directory of the chain.
pub const CONTROL_KEY: &str = "control/control.key";
/// The [`PendingRestore`] in a directory that `init --restore` made, as JSON.
pub const RESTORE_FILE: &str = "restore.json";

/// The nodes that wait for a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingRestore {
    /// Base64 of the encoded genesis, which lacks its origin and its signature.
    pub draft: String,
    /// The control port of each member of that genesis, as `HOST:PORT`.
    pub addresses: Vec<String>,
}

/// The end of the old chain, if every node has restored all of it, and all have the same. The new
/// chain must not start before the origin's time, or an old payload could execute again.
#[must_use]
pub fn agreed_origin(nodes: &[Option<Restored>], chain_id: Hash) -> Option<Origin> {
    let first = nodes.first()?.as_ref()?;
    let is_same = |node: &Option<Restored>| {
        node.as_ref().is_some_and(|node| {
            node.checkpoint.is_some()
                && (node.sequence, &node.chain_hash, node.time_ms)
                    == (first.sequence, &first.chain_hash, first.time_ms)
                && inherited_protocol(node) == inherited_protocol(first)
        })
    };
    let checkpoint = decode_base64(first.checkpoint.as_ref()?)?;
    (first.chain_id == chain_id.to_string() && nodes.iter().all(is_same)).then_some(())?;
    Some(Origin {
        chain_id,
        checkpoint: decode(&checkpoint).ok()?,
        // A node may report any number.
        time_ms: first.time_ms.saturating_add(REMEMBERED_MS),
    })
}

/// The protocol version for the genesis of the chain that continues an [`agreed_origin`].
///
/// A restored chain takes the quorum of its origin from its first record on. Six validators that
/// survived the loss of a zone before the restore must also survive it afterwards. Versions 1
/// to 3 have the same quorum, so their successors get the newest of them.
#[must_use]
pub fn genesis_protocol(nodes: &[Option<Restored>]) -> u32 {
    nodes.iter().flatten().next().map_or(DEFAULT_PROTOCOL, inherited_protocol)
}

fn inherited_protocol(node: &Restored) -> u32 {
    if node.protocol >= PROTOCOL_4 { PROTOCOL_4 } else { DEFAULT_PROTOCOL }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_chain_gets_the_newest_protocol_with_the_quorum_of_its_origin() {
        for (origin, expected) in [(1, 3), (2, 3), (3, 3), (4, 4)] {
            let restored = Restored {
                chain_id: String::new(),
                sequence: 1,
                chain_hash: String::new(),
                time_ms: 1,
                checkpoint: None,
                protocol: origin,
            };
            assert_eq!(genesis_protocol(&[Some(restored)]), expected, "{origin}");
        }
    }

    #[test]
    fn restore_progress_must_name_the_protocol() {
        let fields = r#""chainId": "", "sequence": 1, "chainHash": "", "timeMs": 1"#;
        let parse = |text: String| serde_json::from_str::<Restored>(&text).ok();

        let named = parse(format!(r#"{{ {fields}, "protocol": 4 }}"#));
        assert_eq!(named.map(|restored| restored.protocol), Some(4));
        assert_eq!(parse(format!("{{ {fields} }}")), None);
    }
}
