package kafka.server;

import harness.Node;

import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** Takes the place of Apache's controller class on the class path and runs an Ottla process. */
public class ControllerServer {
    private final Node node;

    public ControllerServer(
            SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        node = Node.of(shared);
        node.bootstrap = bootstrap;
    }

    public void startup() {
        node.start(false);
    }

    public void shutdown() {
        node.stop(false, Duration.ofMinutes(1));
    }

    public void awaitShutdown() {}

    public KafkaConfig config() {
        return node.config();
    }

    public String clusterId() {
        return node.shared.clusterId();
    }

    public SharedServer sharedServer() {
        return node.shared;
    }

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return node.firstPort;
    }

    public kafka.network.SocketServer socketServer() {
        return node.view.socketServer();
    }

    public org.apache.kafka.controller.Controller controller() {
        return node.view.controller();
    }

    public kafka.raft.KafkaRaftManager<?> raftManager() {
        return node.view.raftManager();
    }

    public scala.Option<?> authorizerPlugin() {
        return node.view.authorizer();
    }
}
