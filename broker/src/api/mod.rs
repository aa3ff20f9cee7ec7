//! The request handlers, one module per API. Each has `pub async fn handle(&Arc<Broker>, &RequestContext,
//! XRequest) -> XResponse`, or `handle_on_controller` if the active controller serves the API (see
//! `controller_apis` and `forward`).

// Request decoding and routing.
mod audit;
mod authentication;
mod call;
pub(crate) mod controller_apis;
pub mod controllers;
pub(crate) mod dispatch;
pub(crate) mod envelope;
mod forward;
mod local_requests;
mod open;

// Code that several handlers share.
mod altered_resource;
pub mod auto_create;
mod duplicates;
pub mod leader_hint;
mod logger_levels;
mod modern_groups;
pub mod operations;
mod share_sessions;
mod streams_topics;
mod transactions;

// The handlers.
mod add_offsets_to_txn;
mod add_partitions_to_txn;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
mod alter_share_group_offsets;
pub mod alter_user_scram_credentials;
pub mod api_versions;
mod backup;
mod consumer_group_describe;
mod consumer_group_heartbeat;
pub mod create_acls;
mod create_partitions;
pub mod create_topics;
mod delegation_tokens;
pub mod delete_acls;
mod delete_groups;
pub mod delete_records;
mod delete_share_group_offsets;
pub mod delete_topics;
pub mod describe_acls;
mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
mod describe_delegation_token;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
mod describe_share_group_offsets;
pub mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
pub mod elect_leaders;
mod end_txn;
pub mod fetch;
pub mod find_coordinator;
mod get_telemetry_subscriptions;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
mod push_telemetry;
mod raft_voters;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_state;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
pub mod sync_group;
mod txn_offset_commit;
pub mod unregister_broker;
mod unregister_controller;
pub mod update_features;
pub(crate) mod write_txn_markers;

use crate::request::{FatalRequestError, RequestContext};
pub(crate) use call::Call;
pub use dispatch::SERVED;
pub use local_requests::serve_own_requests;
pub(crate) use open::ParsedFrame;
