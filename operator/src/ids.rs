//! Generates random IDs. This is the operator's only source of randomness.

use ottla_api::ids::Uuid;

/// Fills `bytes` with random data.
pub fn fill(bytes: &mut [u8]) {
    #[cfg(test)]
    if seeded::fill(bytes) {
        return;
    }

    while getrandom::fill(bytes).is_err() {
        // The entropy pool may not be initialized right after boot.
        std::thread::yield_now();
    }
}

/// A random version 4 UUID. As in Kafka, it is never a reserved ID, and its text never starts with `-`, which
/// CLI tools would parse as an option.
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
