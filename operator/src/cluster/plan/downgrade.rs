//! Keeps an image that cannot run the chain's protocol version out of the pod template.
//!
//! It is not enough to stop the rollout, because every pod that is deleted or evicted would return
//! with that image. An image that nothing is known about is rolled out like any other.

use crate::cluster::view::View;
use cretoai_roster::budget::ACCEPT_DISRUPTION;

/// An image that is not rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldImage {
    /// The image that the pods run instead.
    pub kept: String,
    /// The reason, with the fix.
    pub message: String,
}

/// The newest protocol version that `image` supports, if it ran here or its tag names a release.
fn supported(view: &View, image: &str) -> Option<u32> {
    let seen = view.cluster.status.image_history.iter().find(|seen| seen.image == image);
    match seen {
        Some(seen) => u32::try_from(seen.protocol_version).ok(),
        None => supported_by_tag(image),
    }
}

fn supported_by_tag(image: &str) -> Option<u32> {
    let name = image.split('@').next().and_then(|name| name.rsplit('/').next());
    let tag = name.and_then(|name| name.split_once(':')).map(|(_, tag)| tag);
    match tag?.trim_start_matches('v').get(..4)? {
        "0.1." => Some(1),
        "0.2." | "0.3." | "0.4." => Some(2),
        "0.5." | "0.6." | "0.7." | "0.8." => Some(3),
        _ => None,
    }
}

/// The hold on the image that the pods would get, if it is too old.
pub(crate) fn held_image(view: &View) -> Option<HeldImage> {
    let (cluster, protocol) = (&view.cluster, view.protocol()?);
    let wanted = cluster.spec.image.as_deref().or(view.running_image())?;
    let newest = supported(view, wanted).filter(|newest| *newest < protocol)?;
    let live = view.stateful_set().and_then(|set| set.image());
    let history = cluster.status.image_history.iter().rev().map(|seen| seen.image.as_str());
    let mut candidates = live.into_iter().chain(history).chain(view.running_image());
    let kept = candidates.find(|image| supported(view, image).is_none_or(|it| it >= protocol))?;
    let message = format!(
        "image {wanted} supports protocol versions up to {newest}, and the chain runs version \
         {protocol}, so the nodes keep {kept}; set spec.image to that or a newer one, or restore \
         a backup from before the version was raised; if the tag now names a newer release, set \
         the annotation {ACCEPT_DISRUPTION}={}",
        cluster.generation
    );
    (!cluster.accepts_disruption).then(|| HeldImage { kept: kept.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::supported_by_tag;

    #[test]
    fn only_the_tag_names_the_release() {
        for image in ["node:0.1.0", "r.example:5000/a/node:v0.1.0-arm64", "node:0.1.0@sha256:ab"] {
            assert_eq!(supported_by_tag(image), Some(1), "{image}");
        }
        assert_eq!(["node:0.2.0", "node:0.4.1"].map(supported_by_tag), [Some(2); 2]);
        assert_eq!(["node:0.5.0", "node:0.8.0"].map(supported_by_tag), [Some(3); 2]);
        for image in ["node", "node:0.9.0", "node:0.10.1", "node:10.1.0", "10.0.1.2:5000/node"] {
            assert_eq!(supported_by_tag(image), None, "{image}");
        }
    }
}
