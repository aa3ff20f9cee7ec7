//! Parses and writes Java's `.properties` format, without I/O.

mod parse;
#[cfg(test)]
mod proptests;
mod write;

pub use parse::{MAX_FILE_BYTES, PropertiesError, Property, decoded, parse};
pub use write::{Charset, line, render};
