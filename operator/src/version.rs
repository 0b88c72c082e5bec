//! Decides which releases the operator manages: its own, the previous one and all later ones.
//!
//! An older image gets the reason `ImageTooOld` in the status. No chain (ledger) is created with
//! it, and until `spec.image` is upgraded, no old record is deleted: neither pruned from the nodes
//! nor expired from the bucket. Backups go on, but remove no outdated ones. While `spec.api.image`
//! is too old, the chain's protocol version is not raised.

use cretoai_control::gateway::LoadedConfig;
use cretoai_crds::CretoClusterStatus;

/// The major and the minor version of the previous release.
const OLDEST_SUPPORTED: (u32, u32) = (0, 9);

/// Returns true if a version in this comma-separated list is too old. Other text is ignored.
pub(crate) fn is_too_old(versions: &str) -> bool {
    versions.split(',').any(|version| {
        let mut numbers = version.trim().split('.').map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next()).is_some_and(|found| found < OLDEST_SUPPORTED)
    })
}

/// Returns true if the gateway that gave `report` is too old. It names no release, but every
/// supported one reports its protocol version.
pub(crate) fn is_too_old_gateway(report: &LoadedConfig) -> bool {
    report.protocol.is_none()
}

/// Returns the message for `subject`, which is too old, and whose image is set in `field`.
pub(crate) fn too_old_message(subject: &str, field: &str) -> String {
    let (major, minor) = OLDEST_SUPPORTED;
    format!(
        "{subject} is too old for this operator; set {field} to release {major}.{minor} or later"
    )
}

/// Returns the release of the image that all nodes ran last, which backup pods run too.
///
/// `status.image` is that image, and `image_version` its release. `status.version` is what the
/// nodes report now.
pub(crate) fn of_nodes(status: &CretoClusterStatus) -> Option<&str> {
    // A new cluster has no `status.image` yet, and runs the image of its spec.
    let version = if status.image.is_some() { &status.image_version } else { &status.version };
    version.as_deref()
}

/// Returns the error message if the release that all nodes ran last is too old.
pub(crate) fn too_old_nodes_message(status: &CretoClusterStatus) -> Option<String> {
    too_old_release_message(of_nodes(status)?)
}

/// Returns the message for nodes that report `release`, if it is too old.
pub(crate) fn too_old_release_message(release: &str) -> Option<String> {
    is_too_old(release)
        .then(|| too_old_message(&format!("the nodes' release {release}"), "spec.image"))
}

#[cfg(test)]
mod tests {
    use super::is_too_old;

    #[test]
    fn only_a_release_before_the_previous_one_is_too_old() {
        assert_eq!(["0.8.3", "0.10.0, 0.1.0"].map(is_too_old), [true; 2]);
        assert_eq!(["0.9.0", "0.10.0", "1.0.0", "latest"].map(is_too_old), [false; 4]);
    }
}
