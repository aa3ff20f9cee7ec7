use super::*;

const TIERING: (&str, &str) = ("remote.log.storage.system.enable", "true");
const BACKUP: (&str, &str) = ("ottla.backup.enable", "true");
/// As measured for an idle TLS connection, with its kernel objects.
const CONNECTION_BYTES: usize = 18 * 1024;

fn config(overrides: &[(&str, &str)]) -> Config {
    Config::from_overrides(overrides).unwrap()
}

/// The memory of a node whose buffers are all full.
fn total_bytes(plan: &MemoryPlan, config: &Config) -> usize {
    let shares = plan.listeners(config);
    let connections = shares.connections + shares.reserved_connections + shares.controller_connections;

    plan.codec_bytes
        + plan.cleaner_map_bytes
        + 3 * plan.replica_fetch_bytes
        + plan.store_bytes(config)
        + 2 * (shares.request_bytes + shares.controller_request_bytes)
        + shares.socket_bytes
        + shares.fetch_bytes
        + shares.session_partitions * SESSION_PARTITION_BYTES
        + connections * CONNECTION_BYTES
}

#[test]
fn full_buffers_leave_an_eighth_of_the_limit() {
    for (features, smallest_mib) in
        [(&[][..], 256), (&[TIERING], 256), (&[BACKUP], 256), (&[TIERING, BACKUP], 512)]
    {
        let config = config(features);
        for limit in (smallest_mib..4096).step_by(16).chain([6144, 65_536, 1 << 20]).map(|mib| mib * MIB) {
            let total = total_bytes(&MemoryPlan::new(limit), &config);
            assert!(total <= limit / 8 * 7, "{total} of {limit} bytes with {features:?}");
        }
    }
}

#[test]
fn the_manual_has_the_shares_of_the_smallest_limit() {
    let expected = ListenerMemory {
        request_bytes: 32 * MIB,
        controller_request_bytes: 2 * MIB,
        socket_bytes: 32 * MIB,
        fetch_bytes: 8 * MIB,
        session_partitions: 8192,
        connections: 2048,
        reserved_connections: 256,
        controller_connections: 256,
    };
    assert_eq!(MemoryPlan::new(256 * MIB).listeners(&config(&[])), expected);
}

#[test]
fn two_gibibytes_fit_the_default_sizes_of_kafka() {
    let plan = MemoryPlan::new(2048 * MIB);
    let config = config(&[TIERING, BACKUP]);

    assert_eq!(plan.cleaner_map_bytes, 128 * MIB);
    assert!(plan.listeners(&config).request_bytes >= 100 * MIB, "socket.request.max.bytes");
}

#[test]
fn a_configured_request_memory_replaces_its_share() {
    let config = config(&[("queued.max.request.bytes", "134217728")]);
    assert_eq!(MemoryPlan::new(256 * MIB).listeners(&config).request_bytes, 128 * MIB);
}

#[test]
fn upload_buffers_follow_the_limit_within_bounds() {
    let plans = [128, 256, 1024, 2048, 65_536].map(|mib| MemoryPlan::new(mib * MIB));

    assert_eq!(plans.map(|plan| plan.tiering_upload_bytes / MIB), [16, 16, 64, 128, 192]);
    assert_eq!(plans.map(|plan| plan.backup_upload_bytes / MIB), [16, 32, 128, 256, 384]);
}

#[test]
fn only_a_blank_upload_buffer_size_is_replaced() {
    for (value, expected) in [("", "33554432"), (" ", "33554432"), ("9000000", "9000000")] {
        let properties = [(UPLOAD_BUFFER_PROPERTY.to_owned(), value.to_owned())].into();
        assert_eq!(with_upload_buffer(properties, 32 * MIB)[UPLOAD_BUFFER_PROPERTY], expected);
    }
}
