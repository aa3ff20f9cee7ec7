//! Decides which changes to make now and which to defer. Every plan is a pure function of the spec, the
//! observed objects and the brokers' responses. [`super::act`] executes the plans.

pub mod claims;
pub mod dynamic_config;
pub mod ephemeral;
pub mod finalization;
pub mod min_isr_pins;
pub mod node_ports;
pub mod pause;
pub mod quorum;
pub mod reassignment;
pub mod restart;
pub mod roles;
pub mod scale_down;
pub mod security_enforcement;
pub mod service_update;
pub mod size_defaults;
