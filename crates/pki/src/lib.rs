//! Issues and reads the certificates of Kafka clusters, their users and Kafka Connect. The time is a
//! parameter, and the callers decide when to replace a CA and where to store it.
//!
//! The broker issues nothing, and does not depend on this crate.

mod certificate;
mod error;
mod key;
mod leaf;
pub mod pem;
mod pkcs12;
mod raw_names;
mod signer;
mod validity;

pub use certificate::{CertificateInfo, is_bundle, split_bundle};
pub use error::PkiError;
pub use key::{KeyPair, SubjectPublicKeyInfo, generate_key};
pub use leaf::{CertificateWithKey, DesiredCertificate, IssueReason};
pub use pkcs12::{StorePassword, key_store, trust_store};
pub use signer::{CaProfile, CaScope, Signer};
pub use validity::{BACKDATE_SECONDS, DAY, add_seconds};

#[cfg(test)]
mod tests;
