//! Values that vary in size and compress like real ones. Random bytes would skip most of each codec.

use crate::record::Random;

const VALUES: usize = 500;

/// JSON objects of one line each, from about half of `mean_bytes` to one and a half times as much.
pub(super) fn json_values(mean_bytes: u32) -> Vec<String> {
    let mut random = Random::new(1);
    (0..VALUES).map(|_| json_value(mean_bytes / 2 + random.below(mean_bytes), &mut random)).collect()
}

fn json_value(bytes: u32, random: &mut Random) -> String {
    let mut value = format!(r#"{{"id":"{:016x}""#, random.next());
    while value.len() < bytes as usize {
        value.push_str(&format!(r#","field_{}":{}"#, random.below(40), random.below(1000)));
    }
    value + "}"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_json_lines_with_the_requested_mean_size() {
        let values = json_values(600);

        let mean = values.iter().map(String::len).sum::<usize>() / values.len();
        assert!((570..630).contains(&mean), "{mean}");
        for value in values {
            assert!(!value.contains('\n') && serde_json::from_str::<serde_json::Value>(&value).is_ok());
        }
    }
}
