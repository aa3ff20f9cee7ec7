//! Event counters, with which a test checks that it covered the events it is meant to cover.

/// Defines a struct of `u64` counters that can be summed and listed by name.
#[macro_export]
macro_rules! counters {
    ($(#[$doc:meta])* $vis:vis struct $name:ident { $($field:ident),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default)]
        $vis struct $name { $($vis $field: u64),* }

        impl $name {
            /// Adds the counts of `other`.
            $vis fn add(&mut self, other: &Self) {
                $(self.$field += other.$field;)*
            }

            /// The name and value of each counter.
            $vis fn values(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($field), self.$field)),*]
            }
        }
    };
}

#[cfg(test)]
mod tests {
    counters! {
        /// Example counters.
        struct Two { stops, starts }
    }

    #[test]
    fn sums_counters_and_lists_them_by_name() {
        let mut sum = Two { stops: 1, starts: 2 };
        sum.add(&Two { stops: 10, ..Two::default() });
        assert_eq!(sum.values(), [("stops", 11), ("starts", 2)]);
    }
}
