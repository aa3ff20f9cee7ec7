package kafka.server;

import harness.Node;

import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.metadata.*;

import java.time.Duration;

/** Takes the place of Apache's broker class on the class path and runs an Ottla process. */
public class BrokerServer extends VersionedBroker implements KafkaBroker {
    public BrokerServer(SharedServer shared) {
        super(Node.of(shared));
    }

    public void startup() {
        node.start(true);
    }

    public void shutdown() {
        shutdown(Duration.ofMinutes(1));
    }

    public void shutdown(Duration timeout) {
        node.stop(true, timeout);
    }

    public void awaitShutdown() {}

    public boolean isShutdown() {
        return !node.alive();
    }

    public BrokerState brokerState() {
        return node.alive() ? BrokerState.RUNNING : BrokerState.SHUTTING_DOWN;
    }

    public KafkaConfig config() {
        return node.config();
    }

    public String clusterId() {
        return node.shared.clusterId();
    }

    public SharedServer sharedServer() {
        return node.shared;
    }

    public int boundPort(ListenerName listener) {
        return node.port(listener);
    }

    public kafka.network.SocketServer socketServer() {
        return node.view.socketServer();
    }

    public KRaftMetadataCache metadataCache() {
        return node.view.cache();
    }

    public org.apache.kafka.coordinator.group.GroupCoordinator groupCoordinator() {
        return node.view.groups();
    }

    public KafkaApis dataPlaneRequestProcessor() {
        return node.view.apis();
    }

    public ReplicaManager replicaManager() {
        return node.view.replicaManager();
    }

    public kafka.raft.KafkaRaftManager<?> raftManager() {
        return node.view.raftManager();
    }

    public scala.Option<?> authorizerPlugin() {
        return node.view.authorizer();
    }

    public org.apache.kafka.server.BrokerLifecycleManager lifecycleManager() {
        return node.view.lifecycle();
    }

    public org.apache.kafka.security.CredentialProvider credentialProvider() {
        return node.view.credentials();
    }

    public org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache
            tokenCache() {
        return node.view.tokens();
    }
}
