//! The file from which a broker without `broker.rack` learns its rack. The operator writes it if Kubernetes
//! does not copy the zone to the pod (docs/dev/decisions/0045).
//!
//! The file has one line, `HOST=RACK`. It outlives the pod, so a line for another host is ignored.

use std::path::PathBuf;
use std::time::Duration;

use super::environment::variable;

/// Where a broker looks for its rack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RackFile {
    /// The file, which may not exist yet.
    pub path: PathBuf,
    /// The host that the broker runs on.
    pub host: String,
}

/// The line in a [`RackFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostRack<'a> {
    /// The name of a Kubernetes node.
    pub host: &'a str,
    /// Its rack. `None` tells the broker to start without one.
    pub rack: Option<&'a str>,
}

impl RackFile {
    /// The environment variable with the path.
    pub const PATH_VARIABLE: &str = "OTTLA_RACK_FILE";
    /// The environment variable with the host.
    pub const HOST_VARIABLE: &str = "OTTLA_RACK_HOST";
    /// How long a broker waits for the file to name its host. It then starts without a rack.
    /// The kubelet refreshes a mounted ConfigMap every 60 to 90 seconds.
    pub const TIMEOUT: Duration = Duration::from_secs(120);

    /// The file that the environment names, if both variables are set.
    pub fn from_environment(environment: &[(String, String)]) -> Option<Self> {
        let path = variable(environment, Self::PATH_VARIABLE)?.into();
        let host = variable(environment, Self::HOST_VARIABLE)?.to_owned();
        Some(Self { path, host })
    }

    /// The line in the file's `text`, if it is for this host.
    pub fn find<'a>(&self, text: &'a str) -> Option<HostRack<'a>> {
        HostRack::parse(text).filter(|line| line.host == self.host)
    }
}

impl<'a> HostRack<'a> {
    /// Parses the text of a file.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (host, rack) = text.lines().next()?.split_once('=')?;
        Some(Self { host, rack: Some(rack).filter(|rack| !rack.is_empty()) })
    }

    /// The text of a file.
    pub fn to_text(self) -> String {
        format!("{}={}", self.host, self.rack.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_this_host_counts() {
        let file = RackFile { path: PathBuf::new(), host: "node-1".to_owned() };
        let rack = |text| file.find(text).map(|line| line.rack);

        assert_eq!(rack("node-1=a\n"), Some(Some("a")));
        assert_eq!(rack("node-1="), Some(None));
        for text in ["node-10=b", "node=b", "node-1", ""] {
            assert_eq!(rack(text), None, "{text}");
        }
    }
}
