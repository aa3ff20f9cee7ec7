//! Node startup ([`start`]), background tasks and shutdown ([`Node::stop`]). This is the only module that
//! knows all components.

mod assembly;
mod broker_addresses;
mod broker_node;
mod control;
mod controller_node;
mod coordinators;
pub(crate) mod disk_watchdog;
mod log_loader;
mod monitor;
mod new_leader_check;
mod registration;
mod shared_server;
mod start;
mod stop;

pub use broker_node::Node;
pub use controller_node::{ControllerNode, start_controller};
pub use shared_server::StartError;
pub use start::{StartFuture, start, start_with_disk, start_with_loggers};
