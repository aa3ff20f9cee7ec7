//! New nodes join with the image that the cluster runs, so that scaling does not begin an upgrade.

use super::view::{NodeView, TemplateChange};
use crate::cluster::spec::ValidatedCluster;
use ottla_api::names;

/// The image for new nodes while an upgrade waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningImage {
    /// The image of all existing nodes.
    pub image: String,
    /// A spec change caused the upgrade, so it needs no separate approval once the rollout may proceed.
    pub is_requested: bool,
}

/// `None` if no node is new, or if the upgrade has begun or may begin now.
pub fn running_image(
    cluster: &ValidatedCluster,
    views: &[NodeView<'_>],
    is_blocked: bool,
) -> Option<RunningImage> {
    views.iter().find(|view| view.stateful_set.is_none())?;

    let overrides_image =
        |view: &NodeView<'_>| view.node.container().is_some_and(|container| container.image.is_some());
    let existing: Vec<_> =
        views.iter().filter(|view| view.stateful_set.is_some() && !overrides_image(view)).collect();
    let image = image_of(existing.iter().find(|view| view.was_ready_with_template())?)?;

    let is_requested = existing.iter().any(|view| view.change == TemplateChange::Requested);
    let is_upgrade_pending =
        (is_blocked || !is_requested) && existing.iter().all(|view| image_of(view) == Some(image));
    (is_upgrade_pending && image != cluster.image)
        .then(|| RunningImage { image: image.to_owned(), is_requested })
}

fn image_of<'a>(view: &NodeView<'a>) -> Option<&'a str> {
    let containers = &view.stateful_set?.spec.as_ref()?.template.spec.as_ref()?.containers;
    containers.iter().find(|container| container.name == names::BROKER_CONTAINER)?.image.as_deref()
}
