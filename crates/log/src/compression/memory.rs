//! One bound for the memory of all codecs in the process, including the contexts that are kept for reuse.
//!
//! A thread leases all that it needs for a batch in one step, and waits if that does not fit. While it holds
//! a lease, it must not lease again or wait for I/O. So every wait ends, and a stalled disk causes none.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicUsize, Ordering};
use zstd::zstd_safe::{CCtx, DCtx};

/// Holds an encoder beside a decoder for zstd's level 19 or LZ4's largest blocks.
const MIN_LIMIT: usize = 20 << 20;
/// Enough for the contexts of many cores at the default level.
const MAX_IDLE_BYTES: usize = 52 << 20;
/// An encoder with small tables, and one with the tables of any level.
pub(super) const SMALL_ENCODER_BYTES: usize = 8 << 20;
pub(super) const LARGE_ENCODER_BYTES: usize = 20 << 20;
/// The input that a compressor collects before it encodes.
pub(super) const INPUT_BUFFER_BYTES: usize = 1 << 20;

static PROCESS: CodecMemory = CodecMemory::new(usize::MAX);

/// The memory for codecs, and the idle contexts in it.
pub(crate) struct CodecMemory {
    limit: AtomicUsize,
    state: Mutex<State>,
    released: Condvar,
}

struct State {
    leased: usize,
    /// From the least to the most recently used. Thread-local ones would multiply with the blocking threads.
    idle: Vec<IdleContext>,
}

struct IdleContext {
    key: ContextKey,
    context: Context,
    bytes: usize,
}

/// A zstd context, which is worth reusing.
pub(super) enum Context {
    Decoder(DCtx<'static>),
    Encoder(CCtx<'static>),
}

/// Contexts with the same key are interchangeable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContextKey {
    Decoder { window_descriptor: u8 },
    Encoder { level: i32 },
}

/// The most that one decoder or encoder makes resident, and the context that it can reuse.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    pub bytes: usize,
    pub key: Option<ContextKey>,
}

/// Leased memory. When it is dropped, its context is kept for reuse if it has a key.
#[derive(Default)]
pub(super) struct Lease {
    memory: Option<&'static CodecMemory>,
    need: Need,
    pub context: Option<Context>,
}

/// Bounds the memory of all codecs in this process to `bytes`, or to 20 MiB if that is more. Call it before
/// the first batch. There is no bound until then.
pub fn limit_memory(bytes: usize) {
    PROCESS.limit.store(bytes.max(MIN_LIMIT), Ordering::Relaxed);
}

impl CodecMemory {
    const fn new(limit: usize) -> Self {
        Self {
            limit: AtomicUsize::new(limit),
            state: Mutex::new(State { leased: 0, idle: Vec::new() }),
            released: Condvar::new(),
        }
    }

    pub(crate) fn current() -> &'static Self {
        #[cfg(test)]
        if let Some(memory) = tests::OF_THIS_THREAD.get() {
            return memory;
        }
        &PROCESS
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    pub(super) fn has_room_for_large_encoders(&self) -> bool {
        self.limit() / 4 >= LARGE_ENCODER_BYTES
    }

    /// The most that one decoder gets. An encoder fits beside it, so a batch that can be read can also be
    /// rewritten.
    pub(crate) fn max_decoder_bytes(&self) -> usize {
        let encoder = (self.limit() / 4).clamp(SMALL_ENCODER_BYTES, LARGE_ENCODER_BYTES);
        self.limit().saturating_sub(encoder + INPUT_BUFFER_BYTES)
    }

    /// Waits until all `needs` fit. A small lease may overtake a large one, so that ordinary batches never
    /// queue behind it.
    pub(super) fn lease<const N: usize>(&'static self, needs: [Need; N]) -> [Lease; N] {
        let bytes: usize = needs.iter().map(|need| need.bytes).sum();
        if bytes == 0 {
            return needs.map(|_| Lease::default());
        }

        let limit = self.limit();
        let mut state = self.state.lock();
        while state.leased > 0 && state.leased.saturating_add(bytes) > limit {
            self.released.wait(&mut state);
        }
        state.leased += bytes;

        let leases = needs.map(|mut need| {
            let context = state.take_idle(&mut need, limit);
            Lease { memory: Some(self), need, context }
        });
        let room = limit.saturating_sub(state.leased);
        let evicted = state.evict_down_to(room);

        // Unmapping is slow, so it happens without the lock.
        drop(state);
        drop(evicted);
        leases
    }

    fn release(&self, bytes: usize, reusable: Option<IdleContext>) {
        let mut state = self.state.lock();
        state.leased -= bytes;
        state.idle.extend(reusable);
        let evicted = state.evict_down_to(MAX_IDLE_BYTES);

        drop(state);
        drop(evicted);
        self.released.notify_all();
    }
}

impl State {
    /// Takes the key's most recently used context, which is the most likely to be in the CPU's cache. If an
    /// earlier batch has filled more of it, `need` grows to that size.
    fn take_idle(&mut self, need: &mut Need, limit: usize) -> Option<Context> {
        let max_bytes = need.bytes.saturating_add(limit.saturating_sub(self.leased));
        let index =
            self.idle.iter().rposition(|idle| Some(idle.key) == need.key && idle.bytes <= max_bytes)?;
        let idle = self.idle.remove(index);

        let surplus = idle.bytes.saturating_sub(need.bytes);
        self.leased += surplus;
        need.bytes += surplus;
        Some(idle.context)
    }

    /// Removes the oldest idle contexts until the others fit into `room`.
    fn evict_down_to(&mut self, room: usize) -> Vec<IdleContext> {
        let mut total: usize = self.idle.iter().map(|idle| idle.bytes).sum();
        let mut count = 0;
        for idle in &self.idle {
            if total <= room {
                break;
            }
            total -= idle.bytes;
            count += 1;
        }
        self.idle.drain(..count).collect()
    }
}

impl Need {
    /// For a codec that keeps no context.
    pub(super) fn of(bytes: usize) -> Self {
        Self { bytes, key: None }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(memory) = self.memory else { return };

        // A context that is not kept is freed here, before its memory is leased again.
        let reusable = self.context.take().zip(self.need.key).and_then(|(context, key)| {
            let allocated = match &context {
                Context::Decoder(decoder) => decoder.sizeof(),
                Context::Encoder(encoder) => encoder.sizeof(),
            };
            let bytes = allocated.min(self.need.bytes);
            (allocated <= MAX_IDLE_BYTES).then_some(IdleContext { key, context, bytes })
        });
        memory.release(self.need.bytes, reusable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::thread;

    thread_local! {
        pub(super) static OF_THIS_THREAD: Cell<Option<&'static CodecMemory>> = const { Cell::new(None) };
    }

    impl CodecMemory {
        /// Gives the calling test a bound of its own.
        pub(crate) fn for_this_thread(limit: usize) -> &'static Self {
            let memory: &'static Self = Box::leak(Box::new(Self::new(limit)));
            OF_THIS_THREAD.set(Some(memory));
            memory
        }

        pub(crate) fn leased_bytes(&self) -> usize {
            self.state.lock().leased
        }

        pub(crate) fn idle_bytes(&self) -> usize {
            self.state.lock().idle.iter().map(|idle| idle.bytes).sum()
        }
    }

    fn decoder(window_descriptor: u8, bytes: usize) -> Need {
        Need { bytes, key: Some(ContextKey::Decoder { window_descriptor }) }
    }

    /// Uses a context, and returns whether it was reused.
    fn reuses(memory: &'static CodecMemory, need: Need) -> bool {
        let [mut lease] = memory.lease([need]);
        lease.context.replace(Context::Decoder(DCtx::create())).is_some()
    }

    #[test]
    fn idle_contexts_are_reused_by_key_and_make_room_for_leases() {
        let memory = CodecMemory::for_this_thread(10);
        assert_eq!([1, 2, 1, 3].map(|key| reuses(memory, decoder(key, 3))), [false, false, true, false]);
        assert_eq!((memory.leased_bytes(), memory.idle_bytes()), (0, 9));

        drop(memory.lease([Need::of(4)]));
        assert_eq!([1, 3, 2].map(|key| reuses(memory, decoder(key, 3))), [true, true, false]);
    }

    #[test]
    fn a_reused_context_counts_with_the_most_that_it_has_held() {
        let memory = CodecMemory::for_this_thread(10);
        reuses(memory, decoder(1, 6));

        let leases = memory.lease([decoder(1, 2)]);
        assert_eq!((memory.leased_bytes(), memory.idle_bytes()), (6, 0));
        drop(leases);

        let [lease, _beside] = memory.lease([decoder(1, 2), Need::of(5)]);
        assert!(lease.context.is_none(), "it would not fit");
        assert_eq!((memory.leased_bytes(), memory.idle_bytes()), (7, 0));
    }

    #[test]
    fn concurrent_leases_and_idle_contexts_stay_within_the_limit() {
        let memory = CodecMemory::for_this_thread(100);
        let in_use = AtomicUsize::new(0);
        let work = |key: u8| {
            for round in 0..300 {
                let bytes = 1 + (round * 7 + usize::from(key) * 13) % 70;
                let [mut lease, _encoder] = memory.lease([decoder(key % 3, bytes), Need::of(30)]);
                lease.context.get_or_insert_with(|| Context::Decoder(DCtx::create()));

                assert!(in_use.fetch_add(bytes + 30, Ordering::SeqCst) + bytes + 30 <= 100);
                thread::yield_now();
                let state = memory.state.lock();
                assert!(state.leased + state.idle.iter().map(|idle| idle.bytes).sum::<usize>() <= 100);
                drop(state);
                in_use.fetch_sub(bytes + 30, Ordering::SeqCst);
            }
        };

        thread::scope(|scope| (0..6).for_each(|key| drop(scope.spawn(move || work(key)))));
        assert_eq!(memory.leased_bytes(), 0);
    }
}
