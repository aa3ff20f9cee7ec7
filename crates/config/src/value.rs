//! Typed configuration values, parsed and validated as in Kafka.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ipnet::IpNet;

/// A property's type, as in Kafka's `ConfigDef.Type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    /// `true` or `false`, case-insensitive.
    Boolean,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A 16-bit integer.
    Short,
    /// A floating-point number.
    Double,
    /// Text.
    String,
    /// A comma-separated list of strings.
    List,
    /// The name of a Java class.
    Class,
    /// Text that is never shown.
    Password,
}

/// A parsed value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// An int, long or short, within the range of its type.
    Number(i64),
    /// A double.
    Double(f64),
    /// A string, class name or password.
    Text(String),
    /// A list's elements.
    List(Vec<String>),
}

/// The constraint on a property's values.
#[derive(Debug, Clone, PartialEq)]
pub enum ValueConstraint {
    /// Any value of the type.
    Any,
    /// The inclusive minimum, the inclusive maximum, and one additional allowed value. Each is optional.
    Range(Option<f64>, Option<f64>, Option<f64>),
    /// One of these.
    In(Vec<&'static str>),
    /// One of these, case-insensitive.
    InAnyCase(Vec<&'static str>),
    /// A list whose duplicates are dropped.
    List {
        /// The allowed elements. If empty, any element is allowed.
        of: Vec<&'static str>,
        /// Whether the empty list is allowed.
        empty: bool,
    },
    /// Text that is not empty.
    NotEmpty,
    /// `*` or `partition:broker` pairs.
    ThrottledReplicas,
    /// `prefix:count` pairs.
    PrefixLimits,
    /// `CIDR=rack` pairs.
    RackSubnets,
}

impl Type {
    /// Parses a type name from `keys.tsv`. An unknown name means `String`.
    pub fn from_name(name: &str) -> Type {
        match name {
            "boolean" => Type::Boolean,
            "int" => Type::Int,
            "long" => Type::Long,
            "short" => Type::Short,
            "double" => Type::Double,
            "list" => Type::List,
            "class" => Type::Class,
            "password" => Type::Password,
            _ => Type::String,
        }
    }

    /// The type's ID in DescribeConfigs responses.
    pub fn code(self) -> i8 {
        match self {
            Type::Boolean => 1,
            Type::String => 2,
            Type::Int => 3,
            Type::Short => 4,
            Type::Long => 5,
            Type::Double => 6,
            Type::List => 7,
            Type::Class => 8,
            Type::Password => 9,
        }
    }

    /// Parses a value, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// A message that describes the expected format.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        match self {
            Type::Boolean => match text.to_ascii_lowercase().as_str() {
                "true" => Ok(Value::Bool(true)),
                "false" => Ok(Value::Bool(false)),
                _ => Err("must be true or false".into()),
            },
            Type::Int => number(text, i64::from(i32::MIN), i64::from(i32::MAX)),
            Type::Short => number(text, i64::from(i16::MIN), i64::from(i16::MAX)),
            Type::Long => number(text, i64::MIN, i64::MAX),
            Type::Double => match text.parse::<f64>() {
                Ok(value) if !value.is_nan() => Ok(Value::Double(value)),
                _ => Err("must be a number".into()),
            },
            Type::String | Type::Class | Type::Password => Ok(Value::Text(text.to_owned())),
            Type::List => Ok(Value::List(list(text))),
        }
    }
}

/// Splits a comma-separated list. An empty string is the empty list.
pub fn list(text: &str) -> Vec<String> {
    if text.trim().is_empty() {
        return Vec::new();
    }
    text.split(',').map(|element| element.trim().to_owned()).collect()
}

/// Removes duplicates, keeping the first occurrence of each element.
pub(super) fn distinct(mut list: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    list.retain(|element| seen.insert(element.clone()));
    list
}

fn number(text: &str, min: i64, max: i64) -> Result<Value, String> {
    match text.parse::<i64>() {
        Ok(value) if (min..=max).contains(&value) => Ok(Value::Number(value)),
        _ => Err(format!("must be a whole number from {min} to {max}")),
    }
}

impl ValueConstraint {
    /// Parses a constraint from `keys.tsv`.
    pub fn from_text(text: &'static str) -> ValueConstraint {
        let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
        let names = || rest.split('|').filter(|name| !name.is_empty()).collect::<Vec<_>>();
        let mut bounds = rest.split(':').map(|bound| bound.parse().ok());
        let mut bound = || bounds.next().flatten();

        match kind {
            "range" | "range-or" => ValueConstraint::Range(bound(), bound(), bound()),
            "in" => ValueConstraint::In(names()),
            "in-any-case" => ValueConstraint::InAnyCase(names()),
            "list" => ValueConstraint::List { of: names(), empty: true },
            "list-not-empty" => ValueConstraint::List { of: names(), empty: false },
            "not-empty" => ValueConstraint::NotEmpty,
            "throttled-replicas" => ValueConstraint::ThrottledReplicas,
            "prefix-limits" => ValueConstraint::PrefixLimits,
            "rack-subnets" => ValueConstraint::RackSubnets,
            _ => ValueConstraint::Any,
        }
    }

    /// # Errors
    /// A message that describes the allowed values.
    pub fn check(&self, value: &Value) -> Result<(), String> {
        let is_valid = match (self, value) {
            (ValueConstraint::Range(min, max, or), value) => match as_number(value) {
                Some(number) => {
                    *or == Some(number)
                        || (min.is_none_or(|min| number >= min) && max.is_none_or(|max| number <= max))
                }
                None => true,
            },
            (ValueConstraint::In(names), Value::Text(text)) => names.contains(&text.as_str()),
            (ValueConstraint::InAnyCase(names), Value::Text(text)) => {
                names.iter().any(|name| name.eq_ignore_ascii_case(text))
            }
            (ValueConstraint::List { of, empty }, Value::List(list)) => return check_list(of, *empty, list),
            (ValueConstraint::NotEmpty, Value::Text(text)) => !text.is_empty(),
            (ValueConstraint::ThrottledReplicas, Value::List(list)) => throttled_replicas(list),
            (ValueConstraint::PrefixLimits, Value::List(list)) => {
                list.iter().all(|pair| prefix_limit(pair).is_some())
            }
            (ValueConstraint::RackSubnets, Value::List(list)) => {
                list.iter().all(|pair| subnet_and_rack(pair).is_some())
            }
            _ => true,
        };

        if is_valid { Ok(()) } else { Err(self.expected()) }
    }

    fn expected(&self) -> String {
        match self {
            ValueConstraint::Range(min, max, or) => {
                let mut text = String::from("must be ");
                let _ = match (min, max) {
                    (Some(min), Some(max)) => write!(text, "from {min} to {max}"),
                    (Some(min), None) => write!(text, "at least {min}"),
                    (None, Some(max)) => write!(text, "at most {max}"),
                    (None, None) => write!(text, "a number"),
                };
                if let Some(or) = or {
                    let _ = write!(text, ", or {or}");
                }
                text
            }
            ValueConstraint::In(names) | ValueConstraint::InAnyCase(names) => {
                format!("must be one of {}", names.join(", "))
            }
            ValueConstraint::NotEmpty => "must not be empty".into(),
            ValueConstraint::ThrottledReplicas => "must be * or a list of partition:broker".into(),
            ValueConstraint::PrefixLimits => "must be a list of prefix:partitions, such as shop.:2000".into(),
            ValueConstraint::RackSubnets => {
                "must be a list of CIDR=rack, such as 10.0.0.0/19=eu-west-1a".into()
            }
            ValueConstraint::List { .. } | ValueConstraint::Any => "is not allowed".into(),
        }
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "all bounds are far below 2^53, and larger values still compare correctly"
)]
fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => Some(*number as f64),
        Value::Double(number) => Some(*number),
        _ => None,
    }
}

fn check_list(allowed: &[&'static str], allows_empty: bool, list: &[String]) -> Result<(), String> {
    if list.is_empty() && !allows_empty {
        return Err("must not be empty".into());
    }

    for element in list {
        if element.is_empty() {
            return Err("must not have empty elements".into());
        }
        if !allowed.is_empty() && !allowed.contains(&element.as_str()) {
            return Err(format!("{element} is not one of {}", allowed.join(", ")));
        }
    }
    Ok(())
}

/// The broker property that limits partitions by topic prefix.
pub const PARTITION_LIMITS: &str = "ottla.partition.limits";

/// Parses a value of [`PARTITION_LIMITS`]. Returns `None` if it is invalid.
pub fn partition_limits(text: &str) -> Option<Vec<(String, usize)>> {
    list(text).iter().map(|pair| prefix_limit(pair)).collect()
}

fn prefix_limit(pair: &str) -> Option<(String, usize)> {
    let (prefix, limit) = pair.split_once(':').map(|(prefix, limit)| (prefix.trim(), limit.trim()))?;
    let is_prefix = !prefix.is_empty()
        && prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    is_prefix.then_some((prefix.to_owned(), limit.parse().ok()?))
}

fn throttled_replicas(list: &[String]) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    matches!(list, [one] if one == "*")
        || list.iter().all(|pair| pair.split_once(':').is_some_and(|(a, b)| is_number(a) && is_number(b)))
}

/// Parses one `CIDR=RACK` pair.
pub(super) fn subnet_and_rack(pair: &str) -> Option<(IpNet, &str)> {
    let (subnet, rack) = pair.split_once('=')?;
    Some((subnet.trim().parse::<IpNet>().ok()?.trunc(), Some(rack.trim()).filter(|name| !name.is_empty())?))
}
