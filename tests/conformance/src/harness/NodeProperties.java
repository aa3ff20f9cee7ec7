package harness;

import kafka.server.*;

import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.metadata.util.BatchFileWriter;

import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.*;

import javax.security.auth.login.*;

/** Turns the configuration that a test gave to Apache's server into the node's properties file. */
final class NodeProperties {
    private static final String TEST_PLUGIN =
            "(.*,)?(org\\.apache\\.)?kafka\\.[\\w.]*(Test|Mock|Dummy|RackAwareAssignor)[\\w.$]*(,.*)?";
    private static final AtomicInteger NEXT_PORT = new AtomicInteger();

    private final Properties p = new Properties();
    private final Node node;
    private final KafkaConfig config;
    private final Run run;
    private final Map<String, Integer> ports;

    NodeProperties(Node node) {
        this.node = node;
        config = node.config;
        run = node.run;
        ports = node.ports;
    }

    Path write() throws Exception {
        config.originals()
                .forEach(
                        (k, v) -> {
                            if (v != null) p.put(k, text(v));
                        });
        p.put("ottla.http.listener", "");
        if (!node.has("broker") && !p.containsKey("log.dir"))
            p.putIfAbsent("log.dirs", config.metadataLogDir());
        // Ottla delays a shutdown that takes a partition below its minimum ISR. Tests need one.
        p.putIfAbsent("ottla.stop.patience.ms", "0");
        for (String key : p.stringPropertyNames()) checkSupport(key, p.getProperty(key));
        // A node does not start with a policy, which some tests of a class with one do not need.
        p.remove("alter.config.policy.class.name");
        p.remove("create.topic.policy.class.name");
        assignPorts();
        copyJaas();
        emulatePrincipalBuilder();
        if (node.bootstrap != null && !p.getProperty("controller.quorum.voters", "").isEmpty())
            writeBootstrap();
        if (p.getProperty("controller.quorum.auto.join.enable", "").equals("true"))
            writeDirectoryId();
        Path path =
                Files.createDirectories(run.dir).resolve("node-" + config.nodeId() + ".properties");
        try (Writer out = Files.newBufferedWriter(path)) {
            p.store(out, null);
        }
        return path;
    }

    private void checkSupport(String key, String value) {
        if (key.endsWith("sasl.enabled.mechanisms") && value.contains("GSSAPI"))
            throw run.notApplicable("Kerberos");
        if (key.equals("remote.log.storage.system.enable") && value.equals("true"))
            throw run.notApplicable("Java plugin for tiered storage");
        if (key.equals("group.share.persister.class.name") && value.isEmpty()) {
            // Ottla has no no-op persister, so it needs the state topic.
            for (String setting : List.of("replication.factor", "min.isr", "num.partitions"))
                p.putIfAbsent("share.coordinator.state.topic." + setting, "1");
        }
        if (!key.equals("principal.builder.class") && value.matches(TEST_PLUGIN)) run.plugin = key;
    }

    private void assignPorts() throws Exception {
        List<String> listeners = new ArrayList<>();
        for (String listener : p.getProperty("listeners").split(",")) {
            String name = listener.trim().split(":")[0].toUpperCase();
            int port = Integer.parseInt(listener.substring(listener.lastIndexOf(':') + 1).trim());
            if (port == 0
                    && node.shared.socketFactory().getClass().getName().contains("Prebound")) {
                try (var channel =
                        node.shared
                                .socketFactory()
                                .openServerSocket(
                                        name, new InetSocketAddress("localhost", 0), 1, -1)) {
                    port = channel.socket().getLocalPort();
                }
            }
            ports.put(name, port == 0 ? freePort() : port);
            listeners.add(name + "://localhost:" + ports.get(name));
        }
        p.put("listeners", String.join(",", listeners));
        if (p.containsKey("advertised.listeners")) {
            p.put(
                    "advertised.listeners",
                    Stream.of(p.getProperty("advertised.listeners").split(","))
                            .map(
                                    l ->
                                            l.replaceAll(
                                                    ":0$",
                                                    ":"
                                                            + ports.get(
                                                                    l.trim()
                                                                            .split(":")[0]
                                                                            .toUpperCase())))
                            .collect(Collectors.joining(",")));
        }
        node.firstPort.complete(ports.values().iterator().next());
        if (p.getProperty("controller.quorum.voters", "").endsWith(":0")) {
            p.put(
                    "controller.quorum.voters",
                    node.shared.controllerQuorumVotersFuture().get().entrySet().stream()
                            .map(e -> e.getKey() + "@localhost:" + e.getValue().getPort())
                            .collect(Collectors.joining(",")));
        }
    }

    /**
     * Ports below the ephemeral range, so that no client socket takes one between two starts of a
     * node.
     */
    private static int freePort() {
        return 10000 + NEXT_PORT.getAndIncrement() % 20000;
    }

    /** The test kit hands feature levels to the controller in memory only. */
    private void writeBootstrap() throws IOException {
        Path dir = Path.of(config.metadataLogDir());
        if (Files.exists(dir.resolve("__cluster_metadata-0/00000000000000000000.log"))) return;
        Files.deleteIfExists(
                dir.resolve("__cluster_metadata-0/00000000000000000000-0000000000.checkpoint"));
        Files.deleteIfExists(dir.resolve("bootstrap.checkpoint"));
        try (BatchFileWriter writer = BatchFileWriter.open(dir.resolve("bootstrap.checkpoint"))) {
            writer.append(node.bootstrap.records());
        }
    }

    /** The test kit simulates a replaced disk with a directory id that is in memory only. */
    private void writeDirectoryId() throws IOException {
        String dir = config.metadataLogDir();
        var properties = node.shared.metaPropsEnsemble().logDirProps().get(dir).toProperties();
        try (Writer out = Files.newBufferedWriter(Path.of(dir, "meta.properties"))) {
            properties.store(out, null);
        }
    }

    /** The tests install JAAS entries in their own JVM. The node gets them as properties. */
    private void copyJaas() {
        config.effectiveListenerSecurityProtocolMap()
                .forEach(
                        (listener, protocol) -> {
                            if (!protocol.name.startsWith("SASL")) return;
                            String name = listener.value().toLowerCase();
                            AppConfigurationEntry[] entries =
                                    Configuration.getConfiguration()
                                            .getAppConfigurationEntry(name + ".KafkaServer");
                            if (entries == null)
                                entries =
                                        Configuration.getConfiguration()
                                                .getAppConfigurationEntry("KafkaServer");
                            for (AppConfigurationEntry entry :
                                    entries == null ? new AppConfigurationEntry[0] : entries) {
                                String module = entry.getLoginModuleName();
                                String line =
                                        module
                                                + " required"
                                                + entry.getOptions().entrySet().stream()
                                                        .map(
                                                                e ->
                                                                        " "
                                                                                + e.getKey()
                                                                                + "=\""
                                                                                + e.getValue()
                                                                                + "\"")
                                                        .collect(Collectors.joining())
                                                + ";";
                                for (String mechanism :
                                        module.contains("Plain")
                                                ? List.of("plain")
                                                : module.contains("Scram")
                                                        ? List.of("scram-sha-256", "scram-sha-512")
                                                        : module.contains("OAuth")
                                                                ? List.of("oauthbearer")
                                                                : List.<String>of()) {
                                    p.putIfAbsent(
                                            "listener.name."
                                                    + name
                                                    + "."
                                                    + mechanism
                                                    + ".sasl.jaas.config",
                                            line);
                                }
                            }
                        });
    }

    /**
     * Some tests name the principal by the listener, with a Java plugin. Here a relay logs in under
     * that name with SASL/PLAIN.
     */
    private void emulatePrincipalBuilder() throws Exception {
        String type = p.getProperty("principal.builder.class", "");
        if (!type.contains("Test")) return;
        if (config.effectiveListenerSecurityProtocolMap().entrySet().stream()
                        .anyMatch(
                                e ->
                                        ports.containsKey(e.getKey().value())
                                                && e.getValue() != SecurityProtocol.PLAINTEXT)
                || !type.contains("AbstractAuthorizerIntegrationTest"))
            throw run.notApplicable("plugin principal.builder.class");
        p.remove("principal.builder.class");
        var constructor = Class.forName(type).getDeclaredConstructor();
        constructor.setAccessible(true);
        KafkaPrincipalBuilder builder = (KafkaPrincipalBuilder) constructor.newInstance();
        String superUsers = p.getProperty("super.users", "");
        p.put("super.users", superUsers + ";User:ANONYMOUS");
        if (!node.has("broker")) return;
        p.putIfAbsent("advertised.listeners", p.get("listeners"));
        for (var listener : ports.entrySet()) {
            String name = listener.getKey();
            KafkaPrincipal principal =
                    builder.build(
                            new PlaintextAuthenticationContext(
                                    InetAddress.getLoopbackAddress(), name));
            if (superUsers.contains(principal.toString())) continue;
            int inner = freePort();
            p.put(
                    "listeners",
                    p.getProperty("listeners").replace(":" + listener.getValue(), ":" + inner));
            p.put(
                    "listener.security.protocol.map",
                    p.getProperty("listener.security.protocol.map")
                            .replace(name + ":PLAINTEXT", name + ":SASL_PLAINTEXT"));
            p.put("listener.name." + name.toLowerCase() + ".sasl.enabled.mechanisms", "PLAIN");
            p.put(
                    "listener.name." + name.toLowerCase() + ".plain.sasl.jaas.config",
                    "org.apache.kafka.common.security.plain.PlainLoginModule required user_"
                            + principal.getName()
                            + "=\"test\";");
            node.relays.add(new Relay(listener.getValue(), inner, principal.getName()));
        }
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> list)
            return list.stream().map(NodeProperties::text).collect(Collectors.joining(","));
        return value.toString();
    }
}
