//! Parsers for the languages in property values: JAAS, regular expressions, principal mapping rules and topic
//! names.

pub mod jaas;
pub(crate) mod jaas_file;
pub(crate) mod java_regex;
pub(crate) mod mapping_rules;
pub mod re2;
pub mod topic_name;
