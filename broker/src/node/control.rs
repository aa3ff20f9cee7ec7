//! Dedicated runtimes for tasks that must not queue behind client requests. A Tokio worker that blocks in a
//! write also delays the task in its LIFO slot and its deferred tasks, so these tasks never run on the main
//! runtime.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Dropping this shuts down both runtimes.
#[derive(Debug)]
pub(super) struct ControlRuntimes {
    quorum: SingleThread,
    acceptor: SingleThread,
}

impl ControlRuntimes {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { quorum: SingleThread::new("control")?, acceptor: SingleThread::new("acceptor")? })
    }

    /// Runs the quorum's connections, the controller's listeners and heartbeats.
    pub(super) fn handle(&self) -> Handle {
        self.quorum.handle.clone()
    }

    /// Runs the broker's accept loops and the HTTP server. A burst of connections there delays no heartbeat.
    pub(super) fn acceptor(&self) -> &Handle {
        &self.acceptor.handle
    }
}

/// A runtime with one thread. Dropping this ends the runtime and all its tasks.
#[derive(Debug)]
struct SingleThread {
    /// Taken out only by `drop`.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl SingleThread {
    const STACK_BYTES: usize = 512 * 1024;
    /// Blocking threads for DNS lookups. There are several, so that a slow lookup does not delay heartbeats
    /// to other addresses. Idle threads exit.
    const MAX_DNS_THREADS: usize = 32;

    fn new(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(Self::MAX_DNS_THREADS)
            .thread_name(name)
            .thread_stack_size(Self::STACK_BYTES)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        Ok(Self { runtime: Some(runtime), handle })
    }
}

impl Drop for SingleThread {
    fn drop(&mut self) {
        // This may be dropped on an async task, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
