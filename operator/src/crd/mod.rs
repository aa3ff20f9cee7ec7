//! Generates the CRDs from the types of [`ottla_api`], and tests their validation rules.

pub mod yaml;

#[cfg(test)]
mod cel_tests;
#[cfg(test)]
mod wrong_specs;
