//! What a gateway reports about its files on its metrics port, and the operator reads.

use serde::{Deserialize, Serialize};

/// The path of [`LoadedConfig`].
pub const CONFIG_PATH: &str = "/config";

/// The files that a gateway has in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LoadedConfig {
    /// The BLAKE3 hash of each tokens file, 64 hexadecimal digits.
    pub tokens: Vec<String>,
    /// Why newer tokens files were rejected.
    pub tokens_error: Option<String>,
    /// Always true. The operator of 0.9 leaves `topic_prefixes` out of the tokens file without it.
    pub supports_topic_prefixes: bool,
    /// The newest protocol version that the gateway supports. The operator takes a gateway without
    /// it for too old.
    pub protocol: Option<u32>,
    /// The callers that used a `previous_sha256` token in the last five minutes.
    pub retiring_in_use: Vec<String>,
    /// The start and end of the certificate's validity, in Unix seconds.
    pub certificate: Option<(u64, u64)>,
    /// Why a newer certificate was rejected.
    pub certificate_error: Option<String>,
}
