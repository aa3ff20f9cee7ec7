//! Configures the Kafka clients that a plugin creates itself. They inherit nothing from the worker.
//!
//! A property that the spec sets is never replaced. A client with an address of its own may be for another
//! cluster, so it gets the workers' credentials only through `spec.clientPrefixes`.

use super::{
    derived_acls::topic_acls,
    facts::{Config, WorkerFacts},
};
use crate::{
    acl::{AclScope, AclSet},
    workers::spec::lets_clients_declare_providers,
};
use ottla_api::{
    conditions::Outcome,
    connect::properties::apache_sink_group,
    reasons::connector::WORKERS_UNAVAILABLE,
    user::{
        Operation::{Create, DescribeConfigs, Read, Write},
        ResourceType::{Group, TransactionalId},
    },
};

const ICEBERG_SINK: &str = "org.apache.iceberg.connect.IcebergSinkConnector";
const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

/// A connector's config, and the ACLs of the clients that were added to it.
pub struct PluginClients<'a> {
    pub config: &'a mut Config,
    pub acls: &'a mut AclSet,
    /// The connector's name.
    pub name: &'a str,
    pub facts: &'a WorkerFacts<'a>,
}

impl PluginClients<'_> {
    /// `class` is the plugin's full class name, and `prefixes` is `spec.clientPrefixes`.
    pub fn add(mut self, class: &str, sink_group: Option<&str>, prefixes: &[String]) -> Result<(), Outcome> {
        for prefix in prefixes {
            self.connect(prefix)?;
        }

        match sink_group {
            None => self.add_debezium_history().and_then(|()| self.add_debezium_signals()),
            Some(group) if class == ICEBERG_SINK => self.add_iceberg(group),
            Some(_) => Ok(()),
        }
    }

    fn add_debezium_history(&mut self) -> Result<(), Outcome> {
        const TOPIC: &str = "schema.history.internal.kafka.topic";
        if !self.add_address(TOPIC, "schema.history.internal.kafka.bootstrap.servers")? {
            return Ok(());
        }

        self.connect("schema.history.internal.producer.")?;
        self.connect("schema.history.internal.consumer.")?;
        let group = self.or_default("schema.history.internal.consumer.group.id", self.own_name("history"));
        self.acls.extend(AclScope::literal(Group, &group).allow(&[Read]));
        self.acls.extend(topic_acls(self.config, TOPIC, &[Read, Write, Create, DescribeConfigs])?);
        Ok(())
    }

    fn add_debezium_signals(&mut self) -> Result<(), Outcome> {
        const TOPIC: &str = "signal.kafka.topic";
        if !self.add_address(TOPIC, "signal.kafka.bootstrap.servers")? {
            return Ok(());
        }

        self.connect("signal.consumer.")?;
        let group = self.or_default("signal.kafka.groupId", self.own_name("signals"));
        self.acls.extend(AclScope::literal(Group, &group).allow(&[Read]));
        self.acls.extend(topic_acls(self.config, TOPIC, &[Read])?);
        Ok(())
    }

    fn add_iceberg(&mut self, sink_group: &str) -> Result<(), Outcome> {
        const CONTROL_TOPIC: &str = "iceberg.control.topic";

        // Iceberg elects its coordinator in this group, and commits the sink's offsets to it.
        if sink_group != apache_sink_group(self.name) {
            self.or_default("iceberg.connect.group-id", sink_group.to_owned());
        }

        // Its clients start from the workers' properties file, but may not create the providers named there.
        if !lets_clients_declare_providers(&self.facts.applied.spec) {
            self.or_default("iceberg.kafka.config.providers", String::new());
        }
        if self.config.contains_key("iceberg.kafka.bootstrap.servers") {
            return Ok(());
        }

        self.connect("iceberg.kafka.")?;
        let is_tenant = self.facts.connect.belongs_to_tenant();
        if !self.facts.needs_acls && !is_tenant {
            return Ok(());
        }

        // Iceberg's defaults for these names are outside a tenant's prefix, and partly random.
        let topic = if is_tenant { self.own_name("control") } else { "control-iceberg".to_owned() };
        self.or_default(CONTROL_TOPIC, topic);
        let groups = self.or_default("iceberg.control.group-id-prefix", self.own_name("control-"));
        let transactions = self.or_default("iceberg.coordinator.transactional.prefix", self.own_name(""));

        self.acls.extend(topic_acls(self.config, CONTROL_TOPIC, &[Read, Write, Create])?);
        self.acls.extend(AclScope::prefix(Group, &groups).allow(&[Read]));
        self.acls.extend(AclScope::literal(Group, &format!("{sink_group}-coord")).allow(&[Read]));
        self.acls.extend(AclScope::prefix(TransactionalId, &transactions).allow(&[Write]));
        Ok(())
    }

    /// Sets the workers' address if the config names a topic without one. Returns whether it did.
    fn add_address(&mut self, topic_key: &str, address_key: &str) -> Result<bool, Outcome> {
        if !self.config.contains_key(topic_key) || self.config.contains_key(address_key) {
            return Ok(false);
        }

        let address = self.connection()?.get(BOOTSTRAP_SERVERS).cloned().unwrap_or_default();
        self.or_default(address_key, address);
        Ok(true)
    }

    /// Adds the workers' address and security settings with this prefix.
    fn connect(&mut self, prefix: &str) -> Result<(), Outcome> {
        for (key, value) in self.connection()?.clone() {
            self.or_default(&format!("{prefix}{key}"), value);
        }
        Ok(())
    }

    fn connection(&self) -> Result<&Config, Outcome> {
        let message =
            "waiting for the workers' credentials; if this lasts, check the conditions of the KafkaConnect";
        self.facts.connection.as_ref().ok_or_else(|| Outcome::progressing(WORKERS_UNAVAILABLE, message))
    }

    /// Returns the property's value.
    fn or_default(&mut self, key: &str, default: String) -> String {
        self.config.entry(key.to_owned()).or_insert(default).clone()
    }

    fn own_name(&self, suffix: &str) -> String {
        format!("{}.{}-{suffix}", self.facts.connect.group_id(), self.name)
    }
}
