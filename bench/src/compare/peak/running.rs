//! A broker that the user started, identified by its address and process IDs.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Context as _, ensure};

use super::{Options, topic};
use crate::client::Target;
use crate::compare::BROKER_CPU;
use crate::usage;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExternalBroker {
    pub name: String,
    address: String,
    pub pids: Vec<u32>,
}

impl ExternalBroker {
    pub fn target(&self, options: &Options) -> Target {
        Target { bootstrap: self.address.clone(), settings: options.client.clone() }
    }

    /// Validates the address and process IDs before any measurement starts.
    pub fn check(&self, options: &Options) -> anyhow::Result<()> {
        for &pid in &self.pids {
            ensure!(usage::rss_bytes(pid).is_ok(), "process {pid} is not running on this machine");
        }

        let target = self.target(options);
        let has_tls = target.tls().context("--client")?.is_some();
        ensure!(has_tls == options.tls, "--tls needs --client ssl.ca.location=FILE");

        let protocol = if has_tls { "TLS" } else { "plaintext" };
        topic::check_single_broker(&target)
            .with_context(|| format!("{} is not the {protocol} listener of a single broker", self.address))
    }

    /// Warns about processes that are not pinned to the broker CPU. The user started them, so their affinity
    /// is left unchanged.
    pub fn affinity_warnings(&self) -> impl Iterator<Item = String> {
        self.pids.iter().filter_map(|pid| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let cpus = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.trim();
            let fix = format!("start it with `taskset -c {BROKER_CPU}`, like Ottla");
            (cpus.parse() != Ok(BROKER_CPU)).then(|| format!("{} runs on CPUs {cpus}; {fix}", self.name))
        })
    }
}

impl FromStr for ExternalBroker {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (name, rest) = text.split_once('=').filter(|(name, _)| !name.is_empty())?;
            let (address, pids) = rest.split_once(',')?;
            address.rsplit_once(':')?.1.parse::<u16>().ok()?;
            // A repeated ID would count a process twice.
            let pids: BTreeSet<u32> = pids.split(',').map(|pid| pid.parse().ok()).collect::<Option<_>>()?;
            Some(Self { name: name.to_owned(), address: address.to_owned(), pids: Vec::from_iter(pids) })
        };
        parse().ok_or("expected NAME=HOST:PORT,PID[,PID], such as other=127.0.0.1:9092,4242")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_broker_needs_a_name_an_address_and_process_ids() {
        let expected = ExternalBroker { name: "a".into(), address: "[::1]:9".into(), pids: vec![7, 8] };
        assert_eq!("a=[::1]:9,7,8,7".parse(), Ok(expected));
        for text in ["", "h:9,7", "=h:9,7", "a=h,7", "a=h:x,7", "a=h:9", "a=h:9,", "a=h:9,-1"] {
            assert!(text.parse::<ExternalBroker>().is_err(), "{text}");
        }
    }
}
