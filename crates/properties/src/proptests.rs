use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::{Charset, parse, render};

/// Any text of at least `min_length` characters. Half of them have a meaning in the format.
fn text(min_length: usize) -> impl Strategy<Value = String> {
    let special = select(Vec::from_iter(" \t\u{c}\r\n\\=:#!u\u{feff}".chars()));
    vec(prop_oneof![special, any::<char>()], min_length..12).prop_map(String::from_iter)
}

proptest! {
    #[test]
    fn written_properties_round_trip(properties in vec((text(1), text(0)), 0..4)) {
        for charset in [Charset::Ascii, Charset::Utf8] {
            let parsed = parse(render(properties.clone(), charset).as_bytes()).unwrap();
            let pairs = Vec::from_iter(parsed.into_iter().map(|property| (property.key, property.value)));
            prop_assert_eq!(&pairs, &properties, "{:?}", charset);
        }
    }

    #[test]
    fn a_file_for_java_has_only_printable_ascii(properties in vec((text(1), text(0)), 0..4)) {
        let file = render(properties, Charset::Ascii);
        prop_assert!(file.bytes().all(|byte| matches!(byte, b'\n' | b' '..=b'~')), "{:?}", file);
    }

    #[test]
    fn parsed_text_is_at_most_twice_the_input_size(input in vec(
        prop_oneof![Just(b'\\'), Just(b'\n'), Just(b'\r'), Just(b'u'), Just(b'='), any::<u8>()], 0..400)) {
        if let Ok(found) = parse(&input) {
            let size: usize = found.iter().map(|property| property.key.len() + property.value.len()).sum();
            prop_assert!(size <= 2 * input.len());
        }
    }
}
