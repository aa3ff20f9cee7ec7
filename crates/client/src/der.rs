//! Splits and joins DER elements without interpreting them.

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
/// `[0] EXPLICIT`. Add the number for other tags.
pub(crate) const EXPLICIT: u8 = 0xA0;

#[derive(Clone, Copy)]
pub(crate) struct DerElement<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The full element, including tag and length.
    pub(crate) encoded: &'a [u8],
}

/// The element at the start of `bytes`.
pub(crate) fn first(bytes: &[u8]) -> Option<DerElement<'_>> {
    let [tag, length, rest @ ..] = bytes else { return None };
    let (length, rest) = match length {
        0..=0x7F => (usize::from(*length), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7F))?;
            (digits.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };

    let (content, after) = rest.split_at_checked(length)?;
    Some(DerElement { tag: *tag, content, encoded: bytes.get(..bytes.len() - after.len())? })
}

/// All elements of `bytes`; `None` if anything is left over.
pub(crate) fn split(mut bytes: &[u8]) -> Option<Vec<DerElement<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let element = first(bytes)?;
        bytes = bytes.get(element.encoded.len()..)?;
        elements.push(element);
    }
    Some(elements)
}

/// An element whose content is the concatenation of `parts`.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut length: Vec<_> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match content.len() {
        0 => length.push(0),
        1..0x80 => {}
        _ => length.insert(0, 0x80 | u8::try_from(length.len()).expect("a usize has few bytes")),
    }
    [vec![tag], length, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_use_the_shortest_encoding_and_truncated_elements_are_rejected() {
        for (length, header) in [(0, 2), (127, 2), (128, 3), (255, 3), (256, 4), (65_536, 5)] {
            let encoded = encode(SEQUENCE, &[&vec![7; length]]);
            assert_eq!((encoded.len(), first(&encoded).unwrap().content.len()), (length + header, length));
            assert!(split(&encoded[..encoded.len() - 1]).is_none());
        }
    }
}
