//! `kubectl ottla tail` and `produce`.

use std::io::{self, BufRead, IsTerminal as _, Write};
use std::process::Stdio;
use std::str::FromStr;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context as _, anyhow, ensure};
use jiff::{Span, Timestamp, Zoned};
use regex::Regex;
use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::terminal::try_print_line;
use super::topics::Topic;
use super::tunnel::Tunnel;

/// A position in a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeekTarget {
    Beginning,
    End,
    Time(Timestamp),
}

impl FromStr for SeekTarget {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ago = || Some(Zoned::now().checked_sub(text.parse::<Span>().ok()?).ok()?.timestamp());
        match text {
            "beginning" | "earliest" => Ok(Self::Beginning),
            "end" | "latest" => Ok(Self::End),
            _ => (text.parse().ok().or_else(ago).map(|time| Self::Time(Timestamp::UNIX_EPOCH.max(time))))
                .ok_or(
                    "expected beginning, end, a duration such as 15m, or a time such as 2026-01-31T12:00:00Z",
                ),
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Tail {
    /// Topic name
    topic: String,
    /// Start position: beginning, end, a duration before now (15m), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "PLACE", default_value = "end")]
    from: SeekTarget,
    /// Only records whose value matches this regular expression
    #[arg(long, value_name = "REGEX")]
    filter: Option<Regex>,
    /// Only records with this key
    #[arg(long)]
    key: Option<String>,
    /// Exit after this many records
    #[arg(long)]
    count: Option<usize>,
    /// Print key, value, headers, partition, offset and timestamp as one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Deserialize)]
struct Record {
    key: Option<String>,
    value: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Offset {
    partition: i32,
    offset: i64,
}

impl Tail {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let tunnel = Tunnel::open(kubectl, cluster)?;
        let lines = self.consume(&tunnel)?;

        let mut remaining = self.count.unwrap_or(usize::MAX);
        while remaining > 0 {
            let line = lines.recv()?.context("the consumer stopped unexpectedly")?;
            let record: Record = serde_json::from_str(&line)?;
            if self.matches_filters(&record) {
                let output = if self.json { &line } else { record.value.as_deref().unwrap_or("null") };
                remaining = try_print_line(output).map_or(0, |()| remaining - 1);
            }
        }
        Ok(())
    }

    fn matches_filters(&self, record: &Record) -> bool {
        let matches = |filter: &Regex| record.value.as_ref().is_some_and(|value| filter.is_match(value));
        (self.key.is_none() || self.key == record.key) && self.filter.as_ref().is_none_or(matches)
    }

    /// Starts the consumers and merges their output lines. `None` means that one of them exited.
    fn consume(&self, tunnel: &Tunnel) -> anyhow::Result<Receiver<Option<String>>> {
        let (sender, lines) = sync_channel(1024);
        let topic = format!("--topic={}", self.topic);
        for start in self.start_options(tunnel, &topic)? {
            let mut consumer = tunnel.tool("console-consumer", &[&topic, "--output=json"])?;
            let stdout = tunnel.spawn(consumer.args(start))?;
            let sender = sender.clone();
            let lines = stdout.lines().map_while(Result::ok).map(Some);
            std::thread::spawn(move || lines.chain([None]).try_for_each(|line| sender.send(line)));
        }
        Ok(lines)
    }

    /// The start options for each consumer. A timestamp resolves to a different offset in each partition, so
    /// that case needs one consumer per partition.
    fn start_options(&self, tunnel: &Tunnel, topic: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let description: Vec<Topic> = tunnel.run_tool("topics", &["--describe", topic])?;
        let description = description
            .into_iter()
            .find(|candidate| candidate.topic == self.topic)
            .context("the topic does not exist; `kubectl ottla topics` lists the topics")?;

        let time = match self.from {
            SeekTarget::Beginning => return Ok(vec![vec!["--from-beginning".to_owned()]]),
            SeekTarget::End => return Ok(vec![vec![]]),
            SeekTarget::Time(time) => format!("--time={}", time.as_millisecond()),
        };

        let exact_topic = format!("--topic={}", regex::escape(&self.topic));
        // Fetch the end offsets first, so that records written between the two requests are not skipped.
        let end_offsets: Vec<Offset> = tunnel.run_tool("get-offsets", &[&exact_topic])?;
        let at_time: Vec<Offset> = tunnel.run_tool("get-offsets", &[&exact_topic, &time])?;

        let start = |partition| {
            let first = at_time
                .iter()
                .chain(&end_offsets)
                .find(|entry| entry.partition == partition && entry.offset >= 0);
            let offset = first.map_or("latest".to_owned(), |entry| entry.offset.to_string());
            vec![format!("--partition={partition}"), format!("--offset={offset}")]
        };
        Ok(description.partitions.iter().map(|entry| start(entry.partition)).collect())
    }
}

#[derive(Debug, clap::Args)]
pub struct Produce {
    /// Topic name
    topic: String,
    /// Separator between the key and the value in each line
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<String>,
}

impl Produce {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let tunnel = Tunnel::open(kubectl, cluster)?;
        let topic = format!("--topic={}", self.topic);
        // Check that the topic exists, so that a typo does not auto-create one.
        tunnel.run_tool::<Topic>("topics", &["--describe", &topic])?;

        let mut producer = tunnel.tool("console-producer", &[&topic, "--sync"])?;
        let has_keys = self.key_separator.is_some();
        if let Some(separator) = self.key_separator {
            producer.args([
                "--reader-property=parse.key=true",
                &format!("--reader-property=key.separator={separator}"),
            ]);
        }

        // The producer shows its prompt only if it reads the terminal itself.
        let input = if io::stdin().is_terminal() { Stdio::inherit() } else { Stdio::piped() };
        let mut producer = producer.stdin(input).spawn()?;
        // In a thread, so that a failed producer ends the command without more input.
        let start_copy = |pipe| std::thread::spawn(move || copy_lines(io::stdin().lock(), pipe, has_keys));
        let copy = producer.stdin.take().map(start_copy);

        ensure!(producer.wait()?.success(), "failed to send some lines; see the producer's errors above");
        let Some(copy) = copy else { return Ok(()) };
        let copied = copy.join().map_err(|_| anyhow!("failed to read standard input"))?;
        copied.context("failed to send all of standard input")
    }
}

/// Copies `input` without its byte order mark and, if lines must have keys, without its trailing blank lines.
/// Kafka's console producer takes both for data. Other blank lines stay, so that errors name the right line.
fn copy_lines(input: impl BufRead, mut output: impl Write, has_keys: bool) -> io::Result<()> {
    let mut pending = Vec::new();
    for (index, line) in input.split(b'\n').enumerate() {
        let line = line?;
        let line = line.strip_prefix("\u{feff}".as_bytes()).filter(|_| index == 0).unwrap_or(&line);

        pending.extend_from_slice(line);
        pending.push(b'\n');
        if !has_keys || !matches!(line, b"" | b"\r") {
            output.write_all(&pending)?;
            pending.clear();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_and_trailing_blank_lines_are_not_sent_as_keys() {
        for (input, has_keys, expected) in [
            ("\u{feff}ada:tea\r\nbob:milk\r\n\r\n", true, "ada:tea\r\nbob:milk\r\n"),
            ("ada:tea\n\n\n", true, "ada:tea\n"),
            ("ada:tea\n\nbob:milk", true, "ada:tea\n\nbob:milk\n"),
            ("\u{feff}tea\n\u{feff}milk\n\n", false, "tea\n\u{feff}milk\n\n"),
            ("", false, ""),
        ] {
            let mut output = Vec::new();
            copy_lines(input.as_bytes(), &mut output, has_keys).unwrap();
            assert_eq!(String::from_utf8(output).unwrap(), expected);
        }
    }

    #[test]
    fn parses_durations_timestamps_and_keywords() {
        let seconds_ago = |text: &str| match text.parse() {
            Ok(SeekTarget::Time(time)) => Timestamp::now().as_second() - time.as_second(),
            other => panic!("{other:?}"),
        };

        assert!((900..960).contains(&seconds_ago("15m")) && (5400..5460).contains(&seconds_ago("1h30m")));
        assert_eq!(
            "1970-01-01T01:00:01+01:00".parse(),
            Ok(SeekTarget::Time(Timestamp::from_second(1).unwrap()))
        );
        assert_eq!("earliest".parse(), Ok(SeekTarget::Beginning));
        assert!("soon".parse::<SeekTarget>().is_err());
    }
}
