//! `kubectl_complete-ottla`, which kubectl's completion asks in each shell that it serves.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::CommandFactory as _;

use super::Cli;
use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::screen::say;

/// Tells kubectl not to offer files.
const NO_FILES: &str = ":4";
/// Lets the shell offer files if there are no candidates.
const FILES: &str = ":0";

/// Prints what may follow. The arguments are the words so far; the last is being typed.
pub fn complete() -> ExitCode {
    let words: Vec<_> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let (typed, before) = words.split_last().map_or(("", &[][..]), |(typed, before)| (typed, before));
    candidates(before, typed).iter().filter(|it| it.starts_with(typed)).for_each(say);
    say(if before.iter().any(|word| word == "convert") { FILES } else { NO_FILES });
    ExitCode::SUCCESS
}

fn candidates(before: &[String], typed: &str) -> Vec<String> {
    let mut cli = Cli::command();
    cli.build();
    let command = before.iter().find_map(|word| cli.find_subcommand(word));
    match (before.last().map(String::as_str), command) {
        _ if typed.starts_with('-') => command
            .unwrap_or(&cli)
            .get_arguments()
            .filter_map(|it| Some(format!("--{}", it.get_long()?)))
            .collect(),
        (Some("-k" | "--kafka"), _) => Cluster::all(&kubectl(before))
            .unwrap_or_default()
            .into_iter()
            .map(|it| it.metadata.name)
            .collect(),
        (Some("--from" | "--to"), _) => ["beginning", "end"].map(str::to_owned).into(),
        (Some("tail" | "produce" | "--topic"), _) => {
            let names = "--output=jsonpath={.items[*].status.topicName}";
            let names = kubectl(before).run(&["get", "kafkatopics.ottla.dev", names]).unwrap_or_default();
            // Several resources may be about one topic.
            BTreeSet::from_iter(names.split_whitespace()).into_iter().map(str::to_owned).collect()
        }
        (last, None) if !last.is_some_and(|word| word.starts_with('-') && !word.contains('=')) => {
            cli.get_subcommands().map(|it| it.get_name().to_owned()).collect()
        }
        _ => Vec::new(),
    }
}

/// A command line that is half typed cannot be parsed, so the options are picked out.
fn kubectl(words: &[String]) -> Kubectl {
    let words: Vec<_> = words.iter().flat_map(|word| word.splitn(2, '=')).collect();
    let value = |names: &[&str]| {
        words.iter().skip_while(|word| !names.contains(word)).nth(1).map(|it| (*it).to_owned())
    };
    Kubectl {
        namespace: value(&["-n", "--namespace"]),
        context: value(&["--context"]),
        kubeconfig: value(&["--kubeconfig"]),
        ..Kubectl::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_their_options_are_offered() {
        let offered = |before: &[&str], typed| {
            candidates(&Vec::from_iter(before.iter().map(|it| (*it).to_owned())), typed)
        };
        assert!(offered(&["-n", "shop"], "").contains(&"reset-offsets".to_owned()));
        let of_tail = offered(&["tail", "orders"], "--");
        assert!(of_tail.contains(&"--filter".to_owned()) && of_tail.contains(&"--namespace".to_owned()));
        assert!(offered(&["-n"], "").is_empty() && offered(&["status"], "").is_empty());
    }
}
