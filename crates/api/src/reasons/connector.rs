//! The reasons of a `KafkaConnector`.

reasons! {
    ["connector"]

    /// The `KafkaConnect` in `spec.connect` does not exist in this namespace.
    CONNECT_NOT_FOUND = "ConnectNotFound"
        => "Create it, or re-create this resource with the correct `spec.connect`.";

    /// No worker is healthy, or the workers are stopped. The connector's state is unknown.
    WORKERS_UNAVAILABLE = "WorkersUnavailable",
    WORKERS_STOPPED = "WorkersStopped"
        => "Check the conditions of the `KafkaConnect`.";

    /// Another `KafkaConnector` owns a connector with this name.
    CONFLICT = "Conflict"
        => "Delete one of the two resources.";

    /// A field is invalid. A running connector keeps its configuration.
    INVALID_SPEC = "InvalidSpec"
        => "Correct the field that the message names.";

    /// The workers do not have the class in `spec.class`. A running connector keeps its configuration.
    PLUGIN_NOT_FOUND = "PluginNotFound"
        => "Correct the class, or [add its plugin](connect-plugins.md) to the `KafkaConnect`.";

    /// The configuration refers to a Secret, key or variable that the workers do not have. A running
    /// connector keeps its configuration.
    SECRET_NOT_FOUND = "SecretNotFound"
        => "Create the Secret with that key, and list it in `spec.secrets` of the `KafkaConnect`.";

    /// The connector needs an ACL that its [`KafkaTenant`](tenants.md) does not allow. A running connector
    /// keeps its configuration.
    NOT_PERMITTED = "NotPermitted"
        => "Use names with the tenant's prefix, or ask the topic's owner to share it.";

    /// The connectors of the `KafkaConnect` need more than 500 ACL rules together.
    LIMIT_EXCEEDED = "LimitExceeded"
        => "Use prefixes instead of names, or move connectors to another `KafkaConnect`.";

    /// Kafka Connect rejected the configuration. Many plugins also reject it if they cannot reach their
    /// database. A running connector keeps its configuration.
    INVALID_CONFIG = "InvalidConfig"
        => "Correct the property that the message names. The operator also retries.";

    /// A change waits for the connector's ACLs, or for the workers to restart with its Secrets.
    ACLS_PENDING = "AclsPending",
    WORKERS_RESTARTING = "WorkersRestarting"
        => "Wait. If this lasts, check the conditions of the `KafkaConnect`.";

    /// A change is being sent to Kafka Connect, or the connector and its tasks have not reached `spec.state`
    /// yet.
    APPLYING = "Applying",
    TASKS_PENDING = "TasksPending"
        => "Wait. If this lasts, read the workers' logs.";

    /// The connector runs, but has created no tasks. For example, no table or topic matches its
    /// configuration.
    NO_TASKS = "NoTasks"
        => "Check the connector's filters, and read the workers' logs.";

    /// A topic that the connector reads or writes does not exist, and the connector may not create it.
    TOPIC_NOT_FOUND = "TopicNotFound"
        => "Create a `KafkaTopic` for it, or set the `topic.creation.*` properties.";

    /// A source with `errors.tolerance: all` was denied a write, and has dropped those records. The operator
    /// has stopped it. `status.droppedRecords` has the topic and the time.
    RECORDS_DROPPED = "RecordsDropped"
        => "Set `spec.state` to `stopped`, because any other change of the spec resumes the connector. To \
            read the records again, set its offsets back. Make sure that the topic exists and is in \
            `spec.writes`, and then set `spec.state` to `running`.";

    /// The operator has restarted a failed connector or task, and waits up to two minutes to see it stay up.
    RECOVERING = "Recovering"
        => "Wait. If it fails again, fix the cause in the message.";

    /// The connector or one of its tasks has failed. The operator restarts it with a backoff of up to five
    /// minutes.
    CONNECTOR_FAILED = "ConnectorFailed",
    TASK_FAILED = "TaskFailed"
        => "Fix the cause in the message. The worker's log has the stack trace. To retry at once, run \
            `kubectl ottla connector restart NAME`.";

    /// The resource is deleted, and the operator has not confirmed that the connector is gone.
    DELETING = "Deleting"
        => "Wait. The workers must run, unless their `KafkaConnect` is deleted too.";

    /// The operator has not reconciled the resource. Only `kubectl ottla why` reports this.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator watches this namespace, and that the Helm value \
            `kafkaConnect` is not `false`.";
}
