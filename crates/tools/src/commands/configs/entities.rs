//! The entities that a `kafka-configs` command line selects. Types and names are paired by position.

use std::fmt;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use crate::arguments::{UsageError, ensure_usage};
use crate::client::ResourceKind;

/// An entity type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntityType {
    /// The value of `--entity-type`.
    pub plural: &'static str,
    /// The shorthand option that selects one entity of this type.
    option: &'static str,
    /// The shorthand option that selects the default entity.
    defaults: Option<&'static str>,
    /// Whether the entities have configs or quotas.
    pub settings: EntitySettings,
}

/// The kind of settings that an entity has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntitySettings {
    /// Configs, with their resource type.
    Configs(ResourceKind),
    /// Client quotas, with the entity type's name in the protocol.
    Quotas(&'static str),
}

const fn kind(
    plural: &'static str,
    option: &'static str,
    defaults: Option<&'static str>,
    settings: EntitySettings,
) -> EntityType {
    EntityType { plural, option, defaults, settings }
}

const ENTITY_TYPES: [EntityType; 8] = [
    kind("topics", "topic", None, EntitySettings::Configs(ResourceKind::Topic)),
    kind("clients", "client", Some("client-defaults"), EntitySettings::Quotas("client-id")),
    kind("users", "user", Some("user-defaults"), EntitySettings::Quotas("user")),
    kind("brokers", "broker", Some("broker-defaults"), EntitySettings::Configs(ResourceKind::Broker)),
    kind("broker-loggers", "broker-logger", None, EntitySettings::Configs(ResourceKind::Loggers)),
    kind("ips", "ip", Some("ip-defaults"), EntitySettings::Quotas("ip")),
    kind("client-metrics", "client-metrics", None, EntitySettings::Configs(ResourceKind::ClientMetrics)),
    kind("groups", "group", None, EntitySettings::Configs(ResourceKind::Group)),
];

/// The singular form, for messages.
impl fmt::Display for EntityType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural.trim_end_matches('s'))
    }
}

/// Entity types and names, paired by position. An empty name selects the default entity.
#[derive(Debug, Default)]
pub struct Entities {
    /// The entity types.
    pub kinds: Vec<EntityType>,
    /// The entity names. There may be fewer names than types.
    pub names: Vec<String>,
}

impl Entities {
    /// Validates the combination of types and names, and returns the first type.
    pub fn check(&self, is_alter: bool) -> Result<EntityType, UsageError> {
        let plurals: Vec<_> = self.kinds.iter().map(|kind| kind.plural).collect();
        let Some(first) = self.kinds.first().copied() else {
            return Err(UsageError("specify an --entity-type".to_owned()));
        };

        let is_valid_combination = matches!(plurals[..], [_] | ["users", "clients"] | ["clients", "users"]);
        ensure_usage!(is_valid_combination, "specify one --entity-type, or users together with clients");
        ensure_usage!(self.names.len() <= plurals.len(), "specify at most one name for each --entity-type");

        let needs_name = is_alter || first.settings == EntitySettings::Configs(ResourceKind::Loggers);
        ensure_usage!(
            !needs_name || self.names.len() == plurals.len(),
            "specify an --entity-name for each --entity-type"
        );
        ensure_usage!(
            first.defaults.is_some() || !self.names.contains(&String::new()),
            "{} have no defaults: specify --entity-name instead of --entity-default",
            first.plural
        );

        let has_ids =
            matches!(first.settings, EntitySettings::Configs(ResourceKind::Broker | ResourceKind::Loggers));
        let are_ids = self.names.iter().all(|name| name.is_empty() || name.parse::<i32>().is_ok());
        ensure_usage!(!has_ids || are_ids, "the entity name of a broker must be its numeric ID");
        Ok(first)
    }
}

impl Args for Entities {
    fn augment_args(command: Command) -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).help_heading("Entities");
        let general = [
            option("entity-type")
                .value_parser(PossibleValuesParser::new(ENTITY_TYPES.map(|kind| kind.plural))),
            option("entity-name").value_name("NAME").help("Name of the entity"),
            option("entity-default")
                .num_args(0)
                .default_missing_value("")
                .help("Use the default entity of the type"),
        ];

        let short = |name| option(name).conflicts_with_all(["entity-type", "entity-name", "entity-default"]);
        let named = ENTITY_TYPES.map(|kind| {
            short(kind.option).value_name("NAME").help("Shorthand for --entity-type with --entity-name")
        });
        let defaults = ENTITY_TYPES.iter().filter_map(|kind| kind.defaults);
        let defaults = defaults.map(|name| {
            short(name).action(ArgAction::SetTrue).help("Shorthand for --entity-type with --entity-default")
        });

        command.args(general.map(|arg| arg.action(ArgAction::Append))).args(named).args(defaults)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Entities {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |id: &str| matches.get_many::<String>(id).into_iter().flatten();
        let indexed_values =
            |id: &'static str| matches.indices_of(id).into_iter().flatten().zip(values(id).cloned());
        let mut names: Vec<_> =
            indexed_values("entity-name").chain(indexed_values("entity-default")).collect();
        names.sort();

        let kinds = values("entity-type")
            .filter_map(|plural| ENTITY_TYPES.into_iter().find(|kind| kind.plural == plural));
        let named =
            ENTITY_TYPES.into_iter().filter_map(|kind| Some((kind, values(kind.option).next()?.clone())));
        let defaults =
            ENTITY_TYPES.into_iter().filter(|kind| kind.defaults.is_some_and(|id| matches.get_flag(id)));

        let mut kinds_and_names =
            (kinds.collect::<Vec<_>>(), names.into_iter().map(|(_, name)| name).collect::<Vec<_>>());
        kinds_and_names.extend(named.chain(defaults.map(|kind| (kind, String::new()))));
        Ok(Self { kinds: kinds_and_names.0, names: kinds_and_names.1 })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}
