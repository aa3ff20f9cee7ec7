//! A user's password or certificate, and the Secret that gives them to its clients.

pub mod certificate;
pub mod client_listeners;
pub mod password;
pub mod scram;
pub mod secret;
