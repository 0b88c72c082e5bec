//! Keeps a node image out of the pod template if it is too old for the operator, or for the version
//! of the consensus protocol that the chain runs. The reconcile then renders the StatefulSet with
//! an earlier image, and reports the reason in the status.
//!
//! It is not enough to stop the rollout, because every pod that is deleted or evicted would return
//! with that image. An image that nothing is known about is rolled out like any other.
//!
//! `status.imageHistory` records the newest protocol version that each earlier image supported. A
//! person overrides the hold with the annotation `cretoai.io/accept-disruption`, for example
//! because a tag now names a newer release.

use crate::{cluster::view::ClusterView, version};
use cretoai_roster::budget::ACCEPT_DISRUPTION;

/// An image that is not rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldImage {
    /// The image that the pods run instead.
    pub kept: String,
    /// The reason, with the fix.
    pub message: String,
}

/// Returns the reason why the pods must not get `image`, as its tag or an earlier run shows it.
fn rejection_reason(view: &ClusterView, image: &str, protocol: u32) -> Option<String> {
    let template = view.stateful_set().and_then(|set| set.image());
    // The tag is only a guess at the release, so it does not count against an image that is in the
    // template already or that the nodes ran last.
    let is_in_use = [template, view.running_image()].contains(&Some(image));
    if !is_in_use && has_old_tag(image) {
        return Some(version::too_old_message(&format!("image {image}"), "spec.image"));
    }

    let entry = view.cluster.status.image_history.iter().find(|entry| entry.image == image)?;
    let newest = u32::try_from(entry.protocol_version).ok().filter(|newest| *newest < protocol)?;
    Some(format!(
        "image {image} supports protocol versions up to {newest}, and the chain runs version \
         {protocol}; set spec.image to a newer one, or restore a backup from before the version \
         was raised"
    ))
}

/// Returns true if the tag of `image` names a release that the operator does not support.
fn has_old_tag(image: &str) -> bool {
    let name = image.split('@').next().and_then(|name| name.rsplit('/').next());
    let tag = name.and_then(|name| name.split_once(':')).map(|(_, tag)| tag);
    let release = tag.map(|tag| tag.trim_start_matches('v'));
    // No release was numbered 0.0.x, and private builds often are, so such a tag says nothing.
    release.is_some_and(|release| !release.starts_with("0.0.") && version::is_too_old(release))
}

/// Returns the message for nodes that run a release that is too old, unless the spec already names
/// another image for them.
pub(crate) fn too_old_image_message(view: &ClusterView) -> Option<String> {
    let cluster = &view.cluster;
    let is_upgrading = cluster.status.bootstrapped && cluster.is_changing_image();
    version::too_old_nodes_message(&cluster.status).filter(|_| !is_upgrading)
}

/// Returns the image to keep instead, if the desired one is too old and no person has accepted it.
pub(crate) fn held_image(view: &ClusterView) -> Option<HeldImage> {
    let cluster = &view.cluster;
    // Without a known protocol version there is nothing to compare an image with.
    let protocol = view.protocol()?;
    let desired = cluster.spec.image.as_deref().or(view.running_image())?;
    let reason = rejection_reason(view, desired, protocol)?;

    // The image to keep is the first acceptable one of: that in the template, the earlier ones from
    // the newest back, and the one that the nodes ran last. If there is none, nothing is held.
    let live = view.stateful_set().and_then(|set| set.image());
    let history = cluster.status.image_history.iter().rev().map(|entry| entry.image.as_str());
    let mut candidates = live.into_iter().chain(history).chain(view.running_image());
    let kept = candidates.find(|image| rejection_reason(view, image, protocol).is_none())?;

    let message = format!(
        "{reason}; until then the nodes keep {kept}; if the tag now names a newer release, set \
         the annotation {ACCEPT_DISRUPTION}={}",
        cluster.generation
    );
    (!cluster.accepts_disruption).then(|| HeldImage { kept: kept.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::has_old_tag;

    #[test]
    fn only_the_tag_names_the_release() {
        for image in ["node:0.8.0", "r.example:5000/a/node:v0.1.0-arm64", "node:0.1.0@sha256:ab"] {
            assert!(has_old_tag(image), "{image}");
        }
        for image in
            ["node", "node:0.0.7", "node:0.9.0", "node:0.10.1", "node:10.1.0", "10.0.1.2:5000/node"]
        {
            assert!(!has_old_tag(image), "{image}");
        }
    }
}
