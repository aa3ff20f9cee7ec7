//! The identity of a connection.

use std::fmt;

use ottla_wire::Str;

/// The type of nodes. No user has it.
const NODE: &str = "Node";

/// How a client has proven who it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// It has not.
    None,
    /// By a certificate, a password, or the word of an identity provider.
    Own,
    /// By a delegation token, with which it gets no further tokens.
    Delegated,
}

/// A Kafka principal: a type (`User`) and a name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    /// The principal's type: `User` for whoever is no node.
    pub kind: Str,
    /// The name within the type.
    pub name: Str,
}

impl Principal {
    /// A user, as all are whom this node has authenticated.
    pub fn user(name: Str) -> Self {
        Self { kind: Str::from_static("User"), name }
    }

    /// A node of this cluster, or its operator: it has shown a certificate of the cluster's own authority.
    pub fn node(name: Str) -> Self {
        Self { kind: Str::from_static(NODE), name }
    }

    /// Whether it is a node of this cluster, or its operator.
    #[inline]
    pub fn is_node(&self) -> bool {
        &*self.kind == NODE
    }

    /// Who a client on an unauthenticated listener is.
    pub fn anonymous() -> Self {
        Self::user(Str::from_static("ANONYMOUS"))
    }

    /// Reads `Type:name`; the name may have colons.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        Some(Self { kind: kind.into(), name: name.into() })
    }

    /// Whether access control entries mean every principal by it.
    pub fn is_everybody(&self) -> bool {
        &*self.kind == "User" && &*self.name == "*"
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}
