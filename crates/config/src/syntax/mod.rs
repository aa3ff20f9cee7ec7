//! Parsers for the languages in property values: JAAS, regular expressions and principal mapping rules.

pub mod jaas;
pub(crate) mod jaas_file;
pub(crate) mod java_regex;
pub(crate) mod mapping_rules;
pub mod re2;
