//! The identity of a connection.

use std::fmt;

use ottla_wire::Str;

/// The principal type of cluster nodes. Users never have it.
const NODE: &str = "Node";

/// How a client has authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    /// The client is anonymous.
    None,
    /// With a certificate, a password or an OAuth token.
    Direct,
    /// With a delegation token, which does not permit creating more tokens.
    Delegated,
}

/// A Kafka principal: a type (`User`) and a name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    /// The principal type: `User`, except for cluster nodes.
    pub kind: Str,
    /// The name within the type.
    pub name: Str,
}

impl Principal {
    /// A `User` principal, which every authenticated client has.
    pub fn user(name: Str) -> Self {
        Self { kind: Str::from_static("User"), name }
    }

    /// A node of this cluster or its operator, which has presented a certificate signed by the cluster CA.
    pub fn node(name: Str) -> Self {
        Self { kind: Str::from_static(NODE), name }
    }

    /// Whether it is a node of this cluster, or its operator.
    #[inline]
    pub fn is_node(&self) -> bool {
        &*self.kind == NODE
    }

    /// The principal of unauthenticated clients.
    pub fn anonymous() -> Self {
        Self::user(Str::from_static("ANONYMOUS"))
    }

    /// Parses `Type:name`. The name may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        Some(Self { kind: kind.into(), name: name.into() })
    }

    /// Whether this is `User:*`, which matches every principal in an ACL.
    pub fn is_wildcard(&self) -> bool {
        &*self.kind == "User" && &*self.name == "*"
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}
