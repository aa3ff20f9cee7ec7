//! The stored form of a definition's parts: one JSON object per line, compressed with Zstandard. Secrets are
//! then encrypted with age.

use std::fmt;
use std::io::{self, Read, Write as _};

use age::stream::StreamWriter;
use age::{Decryptor, Encryptor, Identity, IdentityFile, Recipient};
use serde_json::Value;

/// The most that a part may unpack to. 10,000 topics and 3,000 users take about a twentieth of it.
const MAX_UNPACKED_BYTES: u64 = 512 << 20;
/// The fastest level, which also needs the least memory.
const LEVEL: i32 = 1;

/// The keys to which Secrets are encrypted.
pub struct PublicKeys(Vec<Box<dyn Recipient + Send + Sync>>);

/// The keys in a file from `age-keygen`.
pub struct PrivateKeys(Vec<Box<dyn Identity + Send + Sync>>);

/// Compresses and encrypts Secrets one by one.
pub struct SecretsWriter(zstd::Encoder<'static, StreamWriter<Vec<u8>>>);

/// Why a key or a part cannot be used. No message has a key.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    /// The key at this index is invalid.
    #[error("key {} is not an age public key; use the output of `age-keygen -y`", .0 + 1)]
    InvalidPublicKey(usize),
    /// For example, post-quantum keys are mixed with others.
    #[error("the keys cannot be used together: {0}")]
    Encrypt(#[from] age::EncryptError),
    /// The file is not from `age-keygen`.
    #[error("it has no age private key; pass the file from `age-keygen`, with its line AGE-SECRET-KEY-…")]
    InvalidPrivateKey,
    /// The Secrets were encrypted to other keys.
    #[error("the Secrets are encrypted to other keys; pass a private key for spec.backup.publicKeys")]
    WrongKey,
    /// The part is damaged.
    #[error("it is damaged: {0}")]
    Damaged(String),
}

impl PublicKeys {
    /// Parses keys such as `age1…`. `None` if there are none.
    ///
    /// # Errors
    /// A key is invalid, or does not go with the others.
    #[expect(
        deprecated,
        reason = "age-keygen generates X25519 keys unless it is asked for post-quantum ones"
    )]
    pub fn parse(keys: &[String]) -> Result<Option<Self>, EncodingError> {
        let mut recipients: Vec<Box<dyn Recipient + Send + Sync>> = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            if let Ok(recipient) = key.trim().parse::<age::x25519::Recipient>() {
                recipients.push(Box::new(recipient));
            } else {
                let recipient = key.trim().parse::<age::pq::Recipient>();
                recipients.push(Box::new(recipient.map_err(|_| EncodingError::InvalidPublicKey(index))?));
            }
        }
        if recipients.is_empty() {
            return Ok(None);
        }

        let keys = Self(recipients);
        keys.encryptor()?;
        Ok(Some(keys))
    }

    fn encryptor(&self) -> Result<Encryptor, age::EncryptError> {
        Encryptor::with_recipients(self.0.iter().map(|key| &**key as &dyn Recipient))
    }
}

impl PrivateKeys {
    /// Parses the text of a key file.
    ///
    /// # Errors
    /// It has no key, or a line that is neither a key nor a comment.
    pub fn parse(text: &str) -> Result<Self, EncodingError> {
        let lines = Vec::from_iter(text.lines().map(str::trim)).join("\n");
        let file = IdentityFile::from_buffer(lines.as_bytes()).ok();
        let keys = file.and_then(|file| file.into_identities().ok()).filter(|keys| !keys.is_empty());
        keys.map(Self).ok_or(EncodingError::InvalidPrivateKey)
    }

    /// The Secrets in a part.
    ///
    /// # Errors
    /// No key fits, or the part is damaged.
    pub fn decrypt(&self, part: &[u8]) -> Result<Vec<Value>, EncodingError> {
        let keys = self.0.iter().map(|key| &**key as &dyn Identity);
        match Decryptor::new_buffered(part).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(compressed) => unpack(compressed),
            Err(age::DecryptError::NoMatchingKeys) => Err(EncodingError::WrongKey),
            Err(error) => Err(damaged(error)),
        }
    }
}

impl SecretsWriter {
    /// Starts a part.
    ///
    /// # Errors
    /// A library has failed.
    pub fn new(keys: &PublicKeys) -> io::Result<Self> {
        let encrypted = keys.encryptor().map_err(io::Error::other)?.wrap_output(Vec::new())?;
        zstd::Encoder::new(encrypted, LEVEL).map(Self)
    }

    /// Adds a Secret.
    ///
    /// # Errors
    /// A library has failed.
    pub fn add(&mut self, secret: &Value) -> io::Result<()> {
        self.0.write_all(format!("{secret}\n").as_bytes())
    }

    /// The part.
    ///
    /// # Errors
    /// A library has failed.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        self.0.finish()?.finish()
    }
}

impl fmt::Debug for PublicKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublicKeys").finish_non_exhaustive()
    }
}

impl fmt::Debug for PrivateKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKeys").finish_non_exhaustive()
    }
}

impl fmt::Debug for SecretsWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretsWriter").finish_non_exhaustive()
    }
}

/// The part with these lines of JSON.
///
/// # Errors
/// The compression has failed.
pub fn pack(lines: &str) -> io::Result<Vec<u8>> {
    zstd::encode_all(lines.as_bytes(), LEVEL)
}

/// The objects in a part that is not encrypted.
///
/// # Errors
/// It is damaged or too large.
pub fn unpack(part: impl Read) -> Result<Vec<Value>, EncodingError> {
    let mut json = Vec::new();
    let mut limited = zstd::Decoder::new(part).map_err(damaged)?.take(MAX_UNPACKED_BYTES);
    limited.read_to_end(&mut json).map_err(damaged)?;
    if limited.limit() == 0 {
        return Err(damaged(format!("it unpacks to more than {} MiB", MAX_UNPACKED_BYTES >> 20)));
    }
    serde_json::Deserializer::from_slice(&json).into_iter().collect::<Result<_, _>>().map_err(damaged)
}

fn damaged(cause: impl fmt::Display) -> EncodingError {
    EncodingError::Damaged(cause.to_string())
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;
    use serde_json::json;

    use super::*;

    #[expect(deprecated, reason = "users have such keys")]
    fn classic() -> (String, String) {
        let key = age::x25519::Identity::generate();
        (key.to_public().to_string(), key.to_string().expose_secret().to_owned())
    }

    fn post_quantum() -> (String, String) {
        let key = age::pq::Identity::generate();
        (key.to_public().to_string(), key.to_string().expose_secret().to_owned())
    }

    fn encrypt(keys: &[String], secret: &Value) -> Vec<u8> {
        let mut writer = SecretsWriter::new(&PublicKeys::parse(keys).unwrap().unwrap()).unwrap();
        writer.add(secret).unwrap();
        writer.finish().unwrap()
    }

    #[test]
    fn each_key_opens_the_secrets_and_no_other_does() {
        let secret = json!({"data": {"password": "c2VzYW1l"}});
        for generate in [classic, post_quantum] {
            let [first, second, other] = [generate(), generate(), generate()];
            let part = encrypt(&[first.0, second.0], &secret);
            let open = |key: &str| PrivateKeys::parse(key).unwrap().decrypt(&part);

            assert_eq!(open(&first.1).unwrap(), std::slice::from_ref(&secret));
            assert_eq!(open(&format!("# created: today\r\n {} \r\n", second.1)).unwrap().len(), 1);
            assert!(matches!(open(&other.1), Err(EncodingError::WrongKey)));
        }
    }

    #[test]
    fn a_truncated_part_is_damaged() {
        let (public, private) = classic();
        let part = encrypt(&[public], &json!({"kind": "Secret"}));
        let keys = PrivateKeys::parse(&private).unwrap();
        for length in 0..part.len() {
            assert!(matches!(keys.decrypt(&part[..length]), Err(EncodingError::Damaged(_))), "{length}");
        }
    }

    #[test]
    fn a_key_in_the_wrong_place_is_rejected_without_being_shown() {
        let (public, private) = classic();
        let message = PublicKeys::parse(&[public.clone(), private.clone()]).unwrap_err().to_string();

        assert!(message.starts_with("key 2 ") && !message.contains(&private), "{message}");
        assert!(PrivateKeys::parse(&public).is_err());
        assert!(PublicKeys::parse(&[public, post_quantum().0]).is_err());
    }
}
