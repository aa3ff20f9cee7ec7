//! Checks converted broker properties as a whole.

use ottla_config::{Config, Sources, keys};
use ottla_properties::Charset;

use crate::field::Field;
use crate::value::{Properties, scalar};

/// Reports the properties with which a broker would not start.
pub fn validate_broker_config(source: &Field<'_>, config: &Properties) {
    let global = config.iter().filter(|(key, _)| keys::broker(key).is_some());
    let values = global.filter_map(|(key, value)| Some((key, scalar(value)?.replace(['\n', '\r'], " "))));
    let text = ottla_properties::render(values, Charset::Utf8);
    let sources = Sources { text: Some(text), host_name: "localhost".to_owned(), ..Sources::default() };

    for error in Config::load(&sources).err().into_iter().flat_map(|errors| errors.0) {
        source.report_invalid(&error.to_string());
    }
}
