//! PEM text.
//!
//! Text from users is cut at its markers, and never decoded and encoded again. It ends up in Secrets and pod
//! templates, where another line length would restart pods or rotate a CA. The `pem` crate cannot do that,
//! and it also rejects a whole bundle for one damaged block, or for a blank line in a block.

use ::pem::{EncodeConfig, LineEnding, Pem};
use x509_parser::error::PEMError;

const BEGIN: &str = "-----BEGIN ";
const BEGIN_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";
const END_CERTIFICATE: &str = "-----END CERTIFICATE-----";

/// Converts a DER certificate to PEM.
pub fn encode_certificate(der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&Pem::new("CERTIFICATE", der), config)
}

/// The Base64 text of each certificate, without white space. Exports store its SHA-256 as a CA's fingerprint.
pub fn certificate_bodies(text: &str) -> impl Iterator<Item = String> {
    certificate_lines(text).map(|lines| lines.concat())
}

/// Drops the blocks before a private key, such as the `EC PARAMETERS` that `openssl ecparam` writes.
pub fn skip_to_private_key(text: &str) -> &str {
    let blocks = text.match_indices(BEGIN).filter_map(|(at, _)| text.get(at..));
    let is_key = |block: &str| block.lines().next().is_some_and(|line| line.contains("PRIVATE KEY"));
    match blocks.enumerate().find(|(_, block)| is_key(block)) {
        Some((1.., key)) => key,
        _ => text,
    }
}

/// Each certificate block, without surrounding text and with normalized line endings.
pub(crate) fn certificate_blocks(text: &str) -> impl Iterator<Item = String> {
    certificate_lines(text)
        .map(|lines| format!("{BEGIN_CERTIFICATE}\n{}\n{END_CERTIFICATE}\n", lines.join("\n")))
}

/// The number of blocks of any kind, including damaged ones.
pub(crate) fn count_blocks(text: &str) -> usize {
    text.matches(BEGIN.trim_end()).count()
}

/// The DER of each block.
pub(crate) fn decode(text: &str) -> impl Iterator<Item = Result<Vec<u8>, PEMError>> {
    x509_parser::pem::Pem::iter_from_buffer(text.as_bytes()).map(|block| Ok(block?.contents))
}

/// The DER of the first block.
pub(crate) fn decode_first(text: &str) -> Option<Vec<u8>> {
    decode(text).next()?.ok()
}

fn certificate_lines(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let blocks = text.split(BEGIN_CERTIFICATE).skip(1);
    blocks.filter_map(|block| Some(block.split_once(END_CERTIFICATE)?.0.split_whitespace().collect()))
}
