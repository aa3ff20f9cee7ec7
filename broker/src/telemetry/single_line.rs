//! Keeps each event of the plain log on one line. Many events quote a name that a client chose, and a line
//! break in it could otherwise start a false line, such as one of the audit log.

use std::io::{self, Write};

/// Escapes all line breaks but the final one. The formatter passes one whole event to each write.
#[derive(Debug)]
pub struct SingleLine<W>(pub W);

impl<W: Write> Write for SingleLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut line = Vec::with_capacity(event.len());
        for (index, &byte) in event.iter().enumerate() {
            match byte {
                b'\n' if index + 1 < event.len() => line.extend_from_slice(br"\n"),
                b'\r' => line.extend_from_slice(br"\r"),
                other => line.push(other),
            }
        }

        self.0.write_all(&line)?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_final_line_break_is_kept() {
        let mut log = SingleLine(Vec::<u8>::new());
        log.write_all(b"group=a\r\nb\n\n").unwrap();

        assert_eq!(log.0, b"group=a\\r\\nb\\n\n");
    }
}
