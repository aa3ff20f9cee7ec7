//! Generates the CRDs from the types of [`ottla_api`], and tests their validation rules.

pub mod yaml;

#[cfg(test)]
mod tests;
