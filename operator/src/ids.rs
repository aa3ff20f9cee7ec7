//! Ids, and fresh ones. The only source of randomness; all else takes ids as arguments.

pub use ottla_wire::Uuid;
use std::{fmt, str::FromStr};

/// Kafka's `node.id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Kafka's `cluster.id`, which nodes compare as text. That of an adopted cluster need not be a UUID: the
/// Bitnami chart generates 22 random characters, and decoding them would change the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterId([u8; Self::MAX_LENGTH]);

impl ClusterId {
    const MAX_LENGTH: usize = 64;

    fn padded(text: &str) -> Self {
        Self(std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0)))
    }
}

impl From<Uuid> for ClusterId {
    fn from(id: Uuid) -> Self {
        Self::padded(&id.to_string())
    }
}

impl FromStr for ClusterId {
    type Err = ();

    /// Accepts only what is safe in arguments, properties and object keys.
    fn from_str(text: &str) -> Result<Self, ()> {
        let is_plain = text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        (is_plain && (1..=Self::MAX_LENGTH).contains(&text.len())).then(|| Self::padded(text)).ok_or(())
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(String::from_utf8_lossy(&self.0).trim_end_matches('\0'))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Fills `bytes` with random ones.
pub fn fill(bytes: &mut [u8]) {
    #[cfg(test)]
    if seeded::fill(bytes) {
        return;
    }
    while getrandom::fill(bytes).is_err() {
        // No entropy yet, early in a machine's life.
        std::thread::yield_now();
    }
}

/// A random id (version 4) as Kafka makes them: none that begins with `-` in text, which tools take for an
/// option, and none of the ids that Kafka keeps for itself.
pub fn random() -> Uuid {
    loop {
        let mut bytes = [0; 16];
        fill(&mut bytes);
        let id = version_4(bytes);
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}

fn version_4(mut bytes: [u8; 16]) -> Uuid {
    if let Some(byte) = bytes.get_mut(6) {
        *byte = (*byte & 0x0f) | 0x40;
    }
    if let Some(byte) = bytes.get_mut(8) {
        *byte = (*byte & 0x3f) | 0x80;
    }
    Uuid::from_bytes(bytes)
}

/// A random byte, to spread retries.
pub fn jitter() -> u8 {
    let mut byte = [0; 1];
    fill(&mut byte);
    let [byte] = byte;
    byte
}

/// Lets a simulation derive this thread's random bytes from its seed.
#[cfg(test)]
pub mod seeded {
    use ottla_testkit::Rng;
    use std::cell::RefCell;

    thread_local! {
        static RNG: RefCell<Option<Rng>> = const { RefCell::new(None) };
    }

    /// Sets this thread's generator. `None` restores the system's.
    pub fn set(rng: Option<Rng>) {
        RNG.set(rng);
    }

    pub(super) fn fill(bytes: &mut [u8]) -> bool {
        let draw = |rng: &mut Rng| bytes.fill_with(|| u8::try_from(rng.below(256)).unwrap());
        RNG.with_borrow_mut(|rng| rng.as_mut().map(draw).is_some())
    }
}
