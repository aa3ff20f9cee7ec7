//! What happens now, and what waits. Every plan is a function of the spec, of what was observed and of what
//! the brokers have answered; [`super::act`] carries it out.

pub mod claims;
pub mod dynamic_config;
pub mod ephemeral;
pub mod finalization;
pub mod pause;
pub mod quorum;
pub mod reassignment;
pub mod restart;
pub mod roles;
pub mod scale_down;
pub mod security_enforcement;
pub mod size_defaults;
