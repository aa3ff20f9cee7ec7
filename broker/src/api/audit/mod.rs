//! The audit log: one line for each administrative change that a client requests, with its result.
//!
//! The node that holds the client's connection writes the line. It sees each request once, however often it
//! forwards it, and it also sees the requests that never reach the controller.
//!
//! A request type cannot be dispatched unless it implements [`Audited`], so a new API must either describe
//! its changes or be listed in `exempt`.

mod backup;
mod cluster;
mod configs;
mod exempt;
mod groups;
mod security;
mod topics;
mod transactions;
mod writer;

use std::collections::HashMap;
use std::hash::Hash;

use ottla_security::{Operation, Resource};
use ottla_wire::Request;

use crate::blocking;
use crate::broker::NodeContext;
use crate::request::RequestContext;
pub(super) use topics::log_auto_created;
use writer::{AuditWriter, truncated};

/// Describes the administrative changes in a request.
pub(super) trait Audited: Request<Response: Default> + Clone {
    /// Whether the request asks for an administrative change.
    fn is_change(&self, _node: &NodeContext, _context: &RequestContext) -> bool {
        true
    }

    /// Writes one line for each change. `response` is empty if the handler was canceled. Error messages must
    /// stay out of the log, because they can quote a secret.
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>);
}

/// A request whose result is not known yet. If it is dropped, its changes are logged with an unknown result,
/// because they may still take effect.
pub(super) struct PendingAudit<'a, R: Audited>(Option<Box<(R, AuditWriter<'a>)>>);

impl<'a, R: Audited> PendingAudit<'a, R> {
    /// Copies the request if it is an administrative change, and otherwise does nothing.
    pub(super) fn begin(node: &'a NodeContext, context: &'a RequestContext, request: &R) -> Self {
        let is_change = request.is_change(node, context);
        Self(is_change.then(|| Box::new((request.clone(), AuditWriter::new(node, context)))))
    }

    /// Logs the changes with their results.
    pub(super) fn finish(mut self, response: &R::Response) {
        self.write(response, false);
    }

    fn write(&mut self, response: &R::Response, is_canceled: bool) {
        if let Some(pending) = self.0.take() {
            let (request, mut log) = *pending;
            log.is_canceled = is_canceled;
            // A request can have many thousands of lines, and standard output can be slow.
            blocking::in_place(move || request.report(response, &mut log));
        }
    }
}

impl<R: Audited> Drop for PendingAudit<'_, R> {
    fn drop(&mut self) {
        if self.0.is_some() {
            self.write(&R::Response::default(), true);
        }
    }
}

/// The error codes of a response by resource, because responses do not keep the order of the request.
struct Results<K> {
    by_resource: HashMap<K, i16>,
    request_error: Option<i16>,
}

impl<K: Eq + Hash> Results<K> {
    fn new(codes: impl Iterator<Item = (K, i16)>) -> Self {
        let mut by_resource = HashMap::new();
        for (key, code) in codes {
            // A failed duplicate must not hide that the resource has changed.
            let result = by_resource.entry(key).or_insert(code);
            if code == 0 {
                *result = code;
            }
        }

        Self { by_resource, request_error: None }
    }

    /// Adds the response's top-level error code, which applies to all resources.
    fn with_request_error(mut self, code: i16) -> Self {
        self.request_error = (code != 0).then_some(code);
        self
    }

    fn of(&self, key: &K) -> Option<i16> {
        self.request_error.or_else(|| self.by_resource.get(key).copied())
    }
}

/// Shortens a name that is too long for a topic, because the key is hashed once for each partition.
fn topic_key(name: &str) -> &[u8] {
    const MAX_BYTES: usize = 256;
    name.as_bytes().get(..MAX_BYTES).unwrap_or(name.as_bytes())
}

/// Whether the client has the default ID of Java's admin client or of Ottla's tools. Some administrative
/// requests look the same as the routine requests of consumers and producers.
fn is_admin_client(context: &RequestContext) -> bool {
    is_java_admin_client(context) || context.client_id.as_deref() == Some("ottla-tools")
}

fn is_java_admin_client(context: &RequestContext) -> bool {
    context.client_id.as_deref().is_some_and(|id| id.starts_with("adminclient-"))
}

/// Whether another broker sent the request. Any client can use a broker's client ID, so that is not enough.
fn is_from_broker(node: &NodeContext, context: &RequestContext) -> bool {
    context.client_id.as_deref().is_some_and(|id| id.starts_with("broker-"))
        && has_cluster_action(node, context)
}

fn has_cluster_action(node: &NodeContext, context: &RequestContext) -> bool {
    node.would_allow(context, Operation::ClusterAction, Resource::Cluster)
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
