//! Opens a starting broker's logs on the blocking pool.

use std::sync::Arc;

use ottla_common::clock;
use ottla_log::LogError;
use ottla_log::checkpoint::CleanShutdown;
use ottla_quorum::image::MetadataImage;
use tokio::task::JoinHandle;

use super::shared_server::StartError;
use crate::broker::{NodeContext, log_invalid_configs};
use crate::config::Config;
use crate::configuration::current_config;
use crate::partition::{LogDirectory, ReplicaManager};

/// The logs and configuration loaded for a metadata image.
pub(super) struct LoadedState {
    pub(super) image: Arc<MetadataImage>,
    pub(super) partitions: Arc<ReplicaManager>,
    pub(super) current_config: Config,
}

/// Opens the logs that an image assigns to this broker. From then on a crash counts as an unclean shutdown.
pub(super) struct LogLoader(JoinHandle<Result<LoadedState, LogError>>);

impl LogLoader {
    pub(super) fn spawn(
        context: &Arc<NodeContext>,
        directories: Vec<Arc<LogDirectory>>,
        image: Arc<MetadataImage>,
    ) -> Self {
        let context = Arc::clone(context);
        Self(tokio::task::spawn_blocking(move || {
            log_invalid_configs(&MetadataImage::default(), &image, &context.config);
            let current_config = current_config(&context.config, &image);
            context.access.configure(image.configs.broker(context.node_id));
            context.quotas.set(&image.security);
            let partitions = load(Arc::clone(&context.config), directories, &image)?;
            Ok(LoadedState { image, partitions, current_config })
        }))
    }

    pub(super) async fn join(self) -> Result<LoadedState, StartError> {
        Ok(self.0.await.map_err(std::io::Error::other)??)
    }
}

fn load(
    config: Arc<Config>,
    directories: Vec<Arc<LogDirectory>>,
    image: &MetadataImage,
) -> Result<Arc<ReplicaManager>, LogError> {
    let partitions = ReplicaManager::load(config, directories.clone(), image, clock::now())?;
    for directory in directories.iter().filter(|directory| !directory.is_offline()) {
        CleanShutdown::remove(&**directory.disk(), directory.path())?;
    }
    Ok(partitions)
}
