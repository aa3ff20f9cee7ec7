//! Reads gauges and sums out of OpenTelemetry's `MetricsData`, as samples for Prometheus.
//!
//! It walks the bytes and builds only the samples. A generated decoder would build every message first, and
//! take many times the input's size for empty ones.

use std::collections::BTreeMap;

/// Clients choose the rest of the name. The prefix stops them from impersonating a broker metric.
const PREFIX: &str = "kafka_client_";
/// The memory limit for the samples of one push.
const MAX_PUSH_BYTES: usize = 512 << 10;
/// Labels that the broker sets.
const RESERVED: [&str; 2] = ["client_id", "client_instance_id"];

/// An error decoding a push.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtlpError {
    /// The data is not valid protobuf.
    #[error("the pushed metrics are not valid OTLP protobuf")]
    Malformed,
    /// The samples exceed the memory limit.
    #[error("the pushed metrics exceed {MAX_PUSH_BYTES} bytes")]
    TooLarge,
}

/// One value. Name and label names consist of letters, digits and `_`.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// `kafka_client_producer_record_send_total` for `org.apache.kafka.producer.record.send.total`.
    pub name: String,
    /// The attributes of the point and of its resource, ordered by name.
    pub labels: Vec<(String, String)>,
    /// Always finite.
    pub value: f64,
}

impl Sample {
    /// The approximate memory use.
    pub fn bytes(&self) -> usize {
        let label =
            |(name, value): &(String, String)| size_of::<(String, String)>() + name.len() + value.len();
        size_of::<Self>() + self.name.len() + self.labels.iter().map(label).sum::<usize>()
    }
}

type Result<T> = std::result::Result<T, OtlpError>;
type Labels = BTreeMap<String, String>;

/// Decodes the samples of the metrics whose names pass `filter`.
///
/// # Errors
/// The bytes are malformed, or have too many samples.
pub fn samples(data: &[u8], filter: impl Fn(&str) -> bool) -> Result<Vec<Sample>> {
    let mut collector = SampleCollector { samples: Vec::new(), remaining_bytes: MAX_PUSH_BYTES };
    for_each_field(data, 1, |resource_metrics| {
        let mut shared = Labels::new();
        for_each_field(resource_metrics, 1, |resource| {
            for_each_field(resource, 1, |pair| add_attribute(pair, &mut shared))
        })?;
        for_each_field(resource_metrics, 2, |scope| {
            for_each_field(scope, 2, |metric| collector.add_metric(metric, &shared, &filter))
        })
    })?;
    Ok(collector.samples)
}

struct SampleCollector {
    samples: Vec<Sample>,
    remaining_bytes: usize,
}

impl SampleCollector {
    fn add_metric(&mut self, metric: &[u8], shared: &Labels, filter: impl Fn(&str) -> bool) -> Result<()> {
        const GAUGE: u64 = 5;
        const SUM: u64 = 7;

        let name = String::from_utf8_lossy(last_field(metric, 1)?);
        if filter(&name) {
            let name = format!("{PREFIX}{}", identifier(name.trim_start_matches("org.apache.kafka.")));
            for kind in [GAUGE, SUM] {
                for_each_field(metric, kind, |points| {
                    for_each_field(points, 1, |point| self.add_point(&name, point, shared))
                })?;
            }
        }
        Ok(())
    }

    fn add_point(&mut self, name: &str, mut point: &[u8], shared: &Labels) -> Result<()> {
        let mut labels = Labels::new();
        let mut value = f64::NAN;
        while !point.is_empty() {
            match field(&mut point)? {
                (4, Field::Fixed64(bits)) => value = f64::from_bits(bits),
                (6, Field::Fixed64(bits)) => value = bits.cast_signed() as f64,
                (7, Field::Bytes(attribute)) => add_attribute(attribute, &mut labels)?,
                _ => {}
            }
        }

        // The Java client reports NaN for averages that have no data yet.
        if value.is_finite() {
            let labels = shared.clone().into_iter().chain(labels).collect::<Labels>().into_iter().collect();
            let sample = Sample { name: name.into(), labels, value };
            self.remaining_bytes =
                self.remaining_bytes.checked_sub(sample.bytes()).ok_or(OtlpError::TooLarge)?;
            self.samples.push(sample);
        }
        Ok(())
    }
}

fn add_attribute(attribute: &[u8], labels: &mut Labels) -> Result<()> {
    const MAX_LABELS: usize = 32;

    let name = identifier(&String::from_utf8_lossy(last_field(attribute, 1)?));
    let mut any = last_field(attribute, 2)?;
    if any.is_empty() || !name.starts_with(char::is_alphabetic) || RESERVED.contains(&&*name) {
        return Ok(());
    }

    let value = match field(&mut any)? {
        (1, Field::Bytes(text)) => String::from_utf8_lossy(text).into_owned(),
        (2, Field::Varint(flag)) => (flag != 0).to_string(),
        (3, Field::Varint(number)) => number.cast_signed().to_string(),
        (4, Field::Fixed64(bits)) => f64::from_bits(bits).to_string(),
        _ => return Ok(()),
    };

    labels.insert(name, value);
    if labels.len() > MAX_LABELS { Err(OtlpError::TooLarge) } else { Ok(()) }
}

fn identifier(text: &str) -> String {
    text.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

enum Field<'a> {
    Varint(u64),
    /// A 64-bit value.
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// No 32-bit field is needed, so the value is skipped.
    Fixed32,
}

/// Visits each length-delimited field of `message` with this field number.
fn for_each_field<'a>(
    mut message: &'a [u8],
    number: u64,
    mut visit: impl FnMut(&'a [u8]) -> Result<()>,
) -> Result<()> {
    while !message.is_empty() {
        match field(&mut message)? {
            (found, Field::Bytes(inner)) if found == number => visit(inner)?,
            _ => {}
        }
    }
    Ok(())
}

/// The last length-delimited field with this number, or an empty slice.
fn last_field(message: &[u8], number: u64) -> Result<&[u8]> {
    let mut last = &[][..];
    for_each_field(message, number, |inner| {
        last = inner;
        Ok(())
    })?;
    Ok(last)
}

/// Consumes the next field of a message.
fn field<'a>(rest: &mut &'a [u8]) -> Result<(u64, Field<'a>)> {
    let key = varint(rest)?;
    let field = match key & 7 {
        0 => Field::Varint(varint(rest)?),
        1 => Field::Fixed64(take_bytes(rest, 8)?.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte))),
        2 => varint(rest).and_then(|length| take_bytes(rest, length)).map(Field::Bytes)?,
        5 => take_bytes(rest, 4).map(|_| Field::Fixed32)?,
        _ => return Err(OtlpError::Malformed),
    };
    Ok((key >> 3, field))
}

fn take_bytes<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8]> {
    usize::try_from(length).ok().and_then(|length| rest.split_off(..length)).ok_or(OtlpError::Malformed)
}

fn varint(rest: &mut &[u8]) -> Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = rest.split_off_first().ok_or(OtlpError::Malformed)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(OtlpError::Malformed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nested(number: u8, parts: &[&[u8]]) -> Vec<u8> {
        let inner = parts.concat();
        let length = [0, 7, 14].map(|shift| u8::try_from(inner.len() >> shift & 0x7f).unwrap());
        [&[number << 3 | 2, length[0] | 0x80, length[1] | 0x80, length[2]][..], &inner].concat()
    }

    fn attribute(number: u8, name: &str, value: &[u8]) -> Vec<u8> {
        nested(number, &[&nested(1, &[name.as_bytes()]), &nested(2, &[value])])
    }

    fn point(number: u8, bits: u64, attributes: &[u8]) -> Vec<u8> {
        nested(1, &[&[number << 3 | 1], &bits.to_le_bytes(), attributes])
    }

    fn metrics_data(metrics: &[(&str, u8, &[u8])]) -> Vec<u8> {
        let metric = |(name, kind, points): &(&str, u8, &[u8])| {
            nested(2, &[&nested(1, &[name.as_bytes()]), &nested(*kind, &[points])])
        };
        let resource = nested(1, &[&attribute(1, "group.id", &nested(1, &[b"a \"b\""]))]);
        nested(1, &[&resource, &nested(2, &[&metrics.iter().flat_map(metric).collect::<Vec<_>>()])])
    }

    fn example() -> Vec<u8> {
        let attributes =
            ["node.id", "client-id", "9", "__name__"].map(|name| attribute(7, name, &[3 << 3, 5]));
        metrics_data(&[
            ("org.apache.kafka.sent.total", 7, &point(6, 42, &attributes.concat())),
            ("odd{} 1\n", 5, &[point(4, 0.5_f64.to_bits(), &[]), point(4, f64::NAN.to_bits(), &[])].concat()),
            ("unwanted", 5, &point(6, 1, &[])),
            ("histogram", 9, &point(4, 1, &[])),
        ])
    }

    #[test]
    fn gauges_and_sums_become_samples_with_sanitized_names() {
        let group = ("group_id".to_owned(), "a \"b\"".to_owned());
        let labels = vec![group.clone(), ("node_id".into(), "5".into())];
        let expected = vec![
            Sample { name: "kafka_client_sent_total".into(), labels, value: 42.0 },
            Sample { name: "kafka_client_odd___1_".into(), labels: vec![group], value: 0.5 },
        ];
        assert_eq!(samples(&example(), |name| name != "unwanted"), Ok(expected));
    }

    #[test]
    fn rejects_a_truncated_or_oversized_push() {
        let whole = example();
        assert!((1..whole.len()).all(|at| samples(&whole[..at], |_| true) == Err(OtlpError::Malformed)));

        let many = metrics_data(&[("many", 5, &point(6, 1, &[]).repeat(10_000))]);
        assert_eq!(samples(&many, |_| true), Err(OtlpError::TooLarge));
    }

    proptest! {
        #[test]
        fn corrupt_input_never_yields_an_invalid_prometheus_name(changes: Vec<(prop::sample::Index, u8)>) {
            let mut data = example();
            for (at, byte) in changes.into_iter().take(3) {
                *at.get_mut(&mut data) = byte;
            }

            for sample in samples(&data, |_| true).unwrap_or_default() {
                for name in sample.labels.iter().map(|(name, _)| name).chain([&sample.name]) {
                    prop_assert!(name.starts_with(char::is_alphabetic) && *name == identifier(name));
                }
            }
        }
    }
}
