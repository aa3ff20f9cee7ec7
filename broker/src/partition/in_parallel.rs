//! Runs blocking work for many logs on a bounded number of threads.

use parking_lot::Mutex;

/// Applies `work` to every item on at most `threads` threads, including the calling thread. The results are
/// grouped by thread, not in input order.
pub(super) fn in_parallel<T: Send, R: Send>(
    items: Vec<T>,
    threads: usize,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let threads = threads.clamp(1, items.len().max(1));
    let queue = Mutex::new(items.into_iter());
    let work = || {
        let next = || queue.lock().next();
        std::iter::from_fn(next).map(&work).collect::<Vec<_>>()
    };

    std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        let mut results = work();
        for other in others {
            match other.join() {
                Ok(more) => results.extend(more),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        results
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_each_item_once_with_any_thread_count() {
        for threads in [0, 1, 3, 100] {
            let mut results = in_parallel((0..50).collect(), threads, |number: i32| number * 2);
            if threads <= 1 {
                assert!(results.is_sorted(), "one thread keeps the order");
            }
            results.sort_unstable();
            assert!(results.into_iter().eq((0..50).map(|number| number * 2)));
        }

        assert!(in_parallel(Vec::<i32>::new(), 4, |number| number).is_empty());
    }
}
