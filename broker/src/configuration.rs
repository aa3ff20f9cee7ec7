//! The effective configuration: the node's static configuration plus its dynamic configs.

use ottla_quorum::MetadataImage;
use tracing::warn;

use crate::config::Config;

/// Applies the dynamic configs in `image` to the node's `config`. If they are not valid together, none of
/// them takes effect.
pub(crate) fn current_config(config: &Config, image: &MetadataImage) -> Config {
    let cluster = image.configs.default_broker();
    let broker = image.configs.broker(config.node_id);
    config.with_dynamic(&*cluster, &*broker).unwrap_or_else(|errors| {
        warn!(%errors, "ignoring this broker's dynamic configs because they are invalid; its static \
            configuration applies until you correct them with kafka-configs");
        config.clone()
    })
}
