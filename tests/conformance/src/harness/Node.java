package harness;

import kafka.server.*;

import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;

import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;

/** One Ottla process, configured with the properties that the test gave to Apache's server. */
public final class Node {
    private static final Map<SharedServer, Node> NODES =
            Collections.synchronizedMap(new WeakHashMap<>());

    public final SharedServer shared;
    public final View view;
    public final CompletableFuture<Integer> firstPort = new CompletableFuture<>();
    public BootstrapMetadata bootstrap;
    final Run run = Run.CURRENT.get();
    final KafkaConfig config;
    final Map<String, Integer> ports = new LinkedHashMap<>();
    final List<Closeable> relays = new ArrayList<>();
    private volatile Process process;
    private Path file;

    public static Node of(SharedServer shared) {
        return NODES.computeIfAbsent(shared, Node::new);
    }

    private Node(SharedServer shared) {
        this.shared = shared;
        // Tests choose request versions by this key, and Ottla serves stable versions only.
        Map<String, Object> properties = new HashMap<>(shared.brokerConfig().originals());
        properties.put("unstable.api.versions.enable", "false");
        config = new KafkaConfig(properties, false);
        view = new View(this);
        shared.loader_$eq(view.loader());
        run.nodes.add(this);
    }

    public KafkaConfig config() {
        if (alive()) view.metadata.refresh();
        return config;
    }

    public boolean alive() {
        return process != null && process.isAlive();
    }

    boolean has(String role) {
        return config.originals().get("process.roles").toString().contains(role);
    }

    public int port(ListenerName listener) {
        Integer port = ports.get(listener.value().toUpperCase());
        if (port == null)
            throw new org.apache.kafka.common.KafkaException("no listener " + listener);
        return port;
    }

    public void start(boolean asBroker) {
        try {
            long began = System.currentTimeMillis();
            int retries = 0;
            synchronized (this) {
                if (!alive()) {
                    if (file == null) file = new NodeProperties(this).write();
                    spawn();
                }
            }
            // Apache's startup() returns once the listeners are bound and a broker is unfenced.
            while (!(listening() && (!asBroker || view.metadata.unfencedSince(began)))) {
                if (!alive()) {
                    List<String> lines = Files.readAllLines(log());
                    // A process that another lane is forking can hold the pre-bound socket briefly.
                    if (lines.toString().contains("Address already in use") && retries++ < 3) {
                        Thread.sleep(500);
                        spawn();
                        continue;
                    }
                    throw new IllegalStateException(
                            "Ottla did not start: "
                                    + String.join(
                                            " ",
                                            lines.subList(
                                                    Math.max(0, lines.size() - 2), lines.size())));
                }
                if (System.currentTimeMillis() - began > 60_000)
                    throw new IllegalStateException("Ottla was not ready within 60 s");
                Thread.sleep(40);
            }
        } catch (RuntimeException e) {
            throw e;
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }

    private synchronized void spawn() throws IOException {
        if (alive()) return;
        process =
                new ProcessBuilder(System.getenv("BROKER"), file.toString())
                        .redirectErrorStream(true)
                        .redirectOutput(ProcessBuilder.Redirect.appendTo(log().toFile()))
                        .start();
    }

    public void stop(boolean asBroker, Duration timeout) {
        if (!alive()) return;
        boolean teardown =
                !run.inTest
                        || Thread.currentThread().getName().startsWith("kafka-cluster-test-kit");
        if (!teardown && has("broker") && has("controller"))
            throw run.notApplicable("stops one role of a combined node");
        try {
            if (!teardown && has("controller")) awaitRegistration();
            if (!teardown) process.destroy();
            if (teardown
                    || !process.waitFor(
                            Math.max(5000, Math.min(60_000, timeout.toMillis())),
                            TimeUnit.MILLISECONDS)) process.destroyForcibly().waitFor();
        } catch (InterruptedException e) {
            process.destroyForcibly();
        }
    }

    /** Tests assume that controllers register before the brokers are ready. Ours can be later. */
    private void awaitRegistration() throws InterruptedException {
        for (int i = 0; i < 40; i++) {
            if (view.metadata.refresh().cluster().controllers().containsKey(config.nodeId()))
                return;
            Thread.sleep(50);
        }
    }

    void discard() {
        if (process != null) process.destroyForcibly();
        for (Closeable relay : relays)
            try {
                relay.close();
            } catch (IOException ignored) {
            }
        NODES.remove(shared);
    }

    private Path log() {
        return run.dir.resolve("node-" + config.nodeId() + ".log");
    }

    private boolean listening() {
        try (Socket socket = new Socket("localhost", ports.values().iterator().next())) {
            return true;
        } catch (IOException e) {
            return false;
        }
    }
}
