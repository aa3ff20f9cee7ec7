//! Lets a simulation skip repeated calls of expensive pure functions. Production builds cache nothing.

use std::hash::Hash;

/// The result of `compute`, which must depend only on `input`.
pub fn of<T: Clone + 'static, F: FnOnce() -> T>(input: impl Hash, compute: F) -> T {
    #[cfg(feature = "testing")]
    if crate::environment::simulated::current().is_some() {
        return cached((std::any::type_name::<F>(), input), compute);
    }
    let _ = input;
    compute()
}

#[cfg(feature = "testing")]
fn cached<T: Clone + 'static>(input: impl Hash, compute: impl FnOnce() -> T) -> T {
    use std::{
        any::Any,
        cell::RefCell,
        collections::BTreeMap,
        hash::{DefaultHasher, Hasher},
    };

    thread_local! {
        static RESULTS: RefCell<BTreeMap<u64, Box<dyn Any>>> = const { RefCell::new(BTreeMap::new()) };
    }

    let mut hasher = DefaultHasher::new();
    input.hash(&mut hasher);
    let key = hasher.finish();

    RESULTS.with_borrow(|all| all.get(&key)?.downcast_ref().cloned()).unwrap_or_else(|| {
        let result = compute();
        RESULTS.with_borrow_mut(|all| all.insert(key, Box::new(result.clone())));
        result
    })
}
