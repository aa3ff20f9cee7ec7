package kafka.server;

/**
 * For the compiler only. At run time the real interface is used, and a method that BrokerServer
 * lacks throws AbstractMethodError.
 */
public interface KafkaBroker {
    org.apache.kafka.metadata.MetadataCache metadataCache();
}
