package kafka.server;

import harness.Node;

import org.apache.kafka.storage.internals.log.LogManager;

/** The part of BrokerServer whose signature differs between Kafka releases. */
public class VersionedBroker {
    final Node node;

    VersionedBroker(Node node) {
        this.node = node;
    }

    public LogManager logManager() {
        return node.view.logManager(LogManager.class);
    }
}
