package harness;

import kafka.server.*;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.controller.*;
import org.apache.kafka.image.*;
import org.apache.kafka.metadata.*;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.*;
import org.mockito.*;

import scala.Option;

import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.stream.*;

/**
 * The few broker internals that Apache's test utilities poll while they wait for a change to
 * spread, answered from the node's own copy of the metadata log and from its log directories. Any
 * other call makes the test "not applicable".
 */
public final class View {
    private static final Object UNKNOWN = new Object();
    private final Node node;
    final MetadataCopy metadata;

    View(Node node) {
        this.node = node;
        metadata = new MetadataCopy(node);
    }

    private MetadataImage refresh() {
        return metadata.refresh();
    }

    private interface Calls {
        Object answer(String method, Object[] args) throws Throwable;
    }

    private <T> T fake(Class<T> type, Calls calls) {
        return Mockito.mock(
                type,
                Mockito.withSettings()
                        .mockMaker(MockMakers.SUBCLASS)
                        .stubOnly()
                        .defaultAnswer(
                                call -> {
                                    String method = call.getMethod().getName();
                                    if (method.equals("toString")) return type.getSimpleName();
                                    if (method.contains("$default$")) return false;
                                    Object result = calls.answer(method, call.getRawArguments());
                                    if (result == UNKNOWN)
                                        throw node.run.notApplicable(
                                                "internals: "
                                                        + type.getSimpleName()
                                                        + "."
                                                        + method);
                                    return result;
                                }));
    }

    public KRaftMetadataCache cache() {
        return Mockito.mock(
                KRaftMetadataCache.class,
                Mockito.withSettings()
                        .mockMaker(MockMakers.SUBCLASS)
                        .stubOnly()
                        .defaultAnswer(
                                call -> {
                                    refresh();
                                    try {
                                        return call.getMethod()
                                                .invoke(metadata.cache, call.getRawArguments());
                                    } catch (InvocationTargetException e) {
                                        throw e.getCause();
                                    }
                                }));
    }

    org.apache.kafka.image.loader.MetadataLoader loader() {
        return fake(
                org.apache.kafka.image.loader.MetadataLoader.class,
                (m, a) -> m.equals("lastAppliedOffset") ? (Object) metadata.lastOffset() : UNKNOWN);
    }

    public kafka.raft.KafkaRaftManager<?> raftManager() {
        return fake(
                kafka.raft.KafkaRaftManager.class,
                (m, a) ->
                        !m.equals("raftLog")
                                ? UNKNOWN
                                : fake(
                                        org.apache.kafka.raft.RaftLog.class,
                                        (n, b) ->
                                                n.equals("endOffset")
                                                        ? new org.apache.kafka.raft
                                                                .LogOffsetMetadata(
                                                                metadata.lastOffset() + 1)
                                                        : UNKNOWN));
    }

    public kafka.network.SocketServer socketServer() {
        return fake(
                kafka.network.SocketServer.class,
                (m, a) ->
                        switch (m) {
                            case "boundPort" -> node.port((ListenerName) a[0]);
                            case "config" -> node.config;
                            default -> UNKNOWN;
                        });
    }

    public KafkaApis apis() {
        return fake(
                KafkaApis.class,
                (m, a) ->
                        switch (m) {
                            case "metadataCache" -> cache();
                            case "authorizerPlugin" -> authorizer();
                            case "brokerId" -> node.config.nodeId();
                            case "clusterId" -> node.shared.clusterId();
                            case "isConsumerGroupProtocolEnabled" ->
                                    node.config
                                                    .getList(
                                                            "group.coordinator.rebalance.protocols")
                                                    .contains("consumer")
                                            && refresh()
                                                            .features()
                                                            .finalizedVersions()
                                                            .getOrDefault(
                                                                    "group.version", (short) 0)
                                                    > 0;
                            default -> UNKNOWN;
                        });
    }

    /** A move between log directories ends with two renames. Between them, neither has the name. */
    private File directory(TopicPartition partition) {
        long deadline = System.currentTimeMillis() + 5000;
        while (true) {
            boolean moving = find(partition + ".", "-future") != null;
            for (String parent : node.config.logDirs()) {
                File dir = new File(parent, partition.toString()).getAbsoluteFile();
                if (dir.exists()) return dir;
            }
            if (!moving || System.currentTimeMillis() > deadline) return null;
            java.util.concurrent.locks.LockSupport.parkNanos(10_000_000);
        }
    }

    private File find(String prefix, String suffix) {
        return node.config.logDirs().stream()
                .map(d -> new File(d).listFiles((p, n) -> n.startsWith(prefix) && n.endsWith(suffix)))
                .filter(Objects::nonNull)
                .flatMap(Stream::of)
                .findFirst()
                .orElse(null);
    }

    /** Null if the node has no directory for the partition. */
    private Object log(TopicPartition partition) {
        File dir = directory(partition);
        return dir == null
                ? null
                : fake(
                        org.apache.kafka.storage.internals.log.UnifiedLog.class,
                        (m, a) ->
                                switch (m) {
                                    case "dir" -> dir;
                                    case "parentDir" -> dir.getParent();
                                    case "logEndOffset" -> {
                                        File last =
                                                Stream.of(
                                                                dir.listFiles(
                                                                        (d, n) ->
                                                                                n.endsWith(".log")))
                                                        .max(Comparator.naturalOrder())
                                                        .orElseThrow();
                                        long end =
                                                Long.parseLong(last.getName().replace(".log", ""));
                                        for (RecordBatch batch :
                                                MemoryRecords.readableRecords(
                                                                ByteBuffer.wrap(
                                                                        Files.readAllBytes(
                                                                                last.toPath())))
                                                        .batches()) end = batch.nextOffset();
                                        yield end;
                                    }
                                    default -> UNKNOWN;
                                });
    }

    public ReplicaManager replicaManager() {
        return fake(
                ReplicaManager.class,
                (m, a) ->
                        switch (m) {
                            case "metadataCache" -> cache();
                            case "localLog" -> Option.apply(log((TopicPartition) a[0]));
                            case "onlinePartition" ->
                                    Option.apply(partition((TopicPartition) a[0]));
                            default -> UNKNOWN;
                        });
    }

    private Object partition(TopicPartition name) {
        TopicImage topic = refresh().topics().getTopic(name.topic());
        PartitionRegistration state =
                topic == null ? null : topic.partitions().get(name.partition());
        if (state == null
                || !node.alive()
                || !Replicas.contains(state.replicas, node.config.nodeId())) return null;
        return fake(
                kafka.cluster.Partition.class,
                (m, a) ->
                        switch (m) {
                            case "leaderLogIfLocal" ->
                                    Option.apply(
                                            state.leader == node.config.nodeId()
                                                    ? log(name)
                                                    : null);
                            case "isLeader" -> state.leader == node.config.nodeId();
                            case "leaderIdIfLocal" ->
                                    Option.apply(
                                            state.leader == node.config.nodeId()
                                                    ? (Object) state.leader
                                                    : null);
                            case "getLeaderEpoch" -> state.leaderEpoch;
                            case "leaderReplicaIdOpt" -> Option.apply(state.leader);
                            default -> UNKNOWN;
                        });
    }

    public <T> T logManager(Class<T> type) {
        boolean scalaTypes = type.getName().startsWith("kafka.");
        List<File> dirs = node.config.logDirs().stream().map(File::new).toList();
        return fake(
                type,
                (m, a) ->
                        switch (m) {
                            case "getLog" -> {
                                Object log = log((TopicPartition) a[0]);
                                yield scalaTypes ? Option.apply(log) : Optional.ofNullable(log);
                            }
                            case "liveLogDirs" ->
                                    scalaTypes
                                            ? scala.jdk.javaapi.CollectionConverters.asScala(dirs)
                                            : dirs;
                            default -> UNKNOWN;
                        });
    }

    public org.apache.kafka.server.BrokerLifecycleManager lifecycle() {
        return fake(
                org.apache.kafka.server.BrokerLifecycleManager.class,
                (m, a) ->
                        switch (m) {
                            case "brokerEpoch" ->
                                    refresh().cluster().broker(node.config.nodeId()).epoch();
                            case "initialUnfenceFuture" -> CompletableFuture.completedFuture(null);
                            default -> UNKNOWN;
                        });
    }

    public org.apache.kafka.coordinator.group.GroupCoordinator groups() {
        return fake(
                org.apache.kafka.coordinator.group.GroupCoordinator.class,
                (m, a) ->
                        switch (m) {
                            case "partitionFor" ->
                                    org.apache.kafka.common.utils.Utils.abs(a[0].hashCode())
                                            % refresh()
                                                    .topics()
                                                    .getTopic("__consumer_offsets")
                                                    .partitions()
                                                    .size();
                            case "groupMetadataTopicConfigs" -> {
                                Properties configs = new Properties();
                                configs.putAll(
                                        Map.of(
                                                "cleanup.policy",
                                                "compact",
                                                "compression.type",
                                                "producer",
                                                "segment.bytes",
                                                "104857600"));
                                yield configs;
                            }
                            default -> UNKNOWN;
                        });
    }

    public CredentialProvider credentials() {
        CredentialProvider provider = new CredentialProvider(ScramMechanism.mechanismNames(), null);
        try {
            Thread.sleep(500);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } // callers poll this copy
        refresh()
                .scram()
                .mechanisms()
                .forEach(
                        (mechanism, users) ->
                                users.forEach(
                                        (user, data) ->
                                                provider.updateCredential(
                                                        mechanism, user, data.toCredential())));
        return provider;
    }

    public DelegationTokenCache tokens() {
        return fake(
                DelegationTokenCache.class,
                (m, a) ->
                        m.equals("tokens")
                                ? refresh().delegationTokens().tokens().values().stream()
                                        .map(t -> t.tokenInformation())
                                        .toList()
                                : UNKNOWN);
    }

    public Controller controller() {
        return fake(
                Controller.class,
                (m, a) ->
                        switch (m) {
                            case "isActive" ->
                                    node.alive()
                                            && Files.readString(
                                                            Path.of(
                                                                    node.config.metadataLogDir(),
                                                                    "__cluster_metadata-0",
                                                                    "quorum-state"))
                                                    .matches(
                                                            "(?s).*\"leaderId\": ?"
                                                                    + node.config.nodeId()
                                                                    + "\\D.*");
                            case "waitForReadyBrokers" -> {
                                while (refresh().cluster().brokers().values().stream()
                                                .filter(b -> !b.fenced())
                                                .count()
                                        < (int) a[0]) Thread.sleep(50);
                                yield CompletableFuture.completedFuture(null);
                            }
                            case "findAllTopicIds" ->
                                    CompletableFuture.completedFuture(
                                            new HashMap<>(refresh().topics().topicNameToIdView()));
                            case "findTopicIds" ->
                                    CompletableFuture.completedFuture(
                                            ((Collection<?>) a[1])
                                                    .stream()
                                                            .collect(
                                                                    Collectors.toMap(
                                                                            n -> n,
                                                                            n ->
                                                                                    refresh()
                                                                                                            .topics()
                                                                                                            .getTopic(
                                                                                                                    (String)
                                                                                                                            n)
                                                                                                    == null
                                                                                            ? new ResultOrError<>(
                                                                                                    Errors
                                                                                                            .UNKNOWN_TOPIC_OR_PARTITION,
                                                                                                    "")
                                                                                            : ResultOrError
                                                                                                    .of(
                                                                                                            refresh()
                                                                                                                    .topics()
                                                                                                                    .getTopic(
                                                                                                                            (String)
                                                                                                                                    n)
                                                                                                                    .id()))));
                            default -> UNKNOWN;
                        });
    }

    @SuppressWarnings("unchecked")
    public Option<?> authorizer() {
        if (node.config.originals().getOrDefault("authorizer.class.name", "").equals(""))
            return Option.empty();
        Authorizer authorizer =
                fake(
                        Authorizer.class,
                        (m, a) ->
                                switch (m) {
                                    case "acls" ->
                                            refresh().acls().acls().values().stream()
                                                    .map(acl -> acl.toBinding())
                                                    .filter(((AclBindingFilter) a[0])::matches)
                                                    .toList();
                                    case "createAcls" -> {
                                        try (Admin admin = admin()) {
                                            admin.createAcls((List<AclBinding>) a[1]).all().get();
                                        }
                                        yield ((List<?>) a[1])
                                                .stream()
                                                        .map(
                                                                x ->
                                                                        CompletableFuture
                                                                                .completedFuture(
                                                                                        AclCreateResult
                                                                                                .SUCCESS))
                                                        .toList();
                                    }
                                    case "deleteAcls" -> deleteAcls((List<AclBindingFilter>) a[1]);
                                    default -> UNKNOWN;
                                });
        return Option.apply(Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
    }

    /** Returns the deleted bindings, because tests wait until the brokers have dropped each. */
    private List<CompletableFuture<AclDeleteResult>> deleteAcls(List<AclBindingFilter> filters)
            throws Exception {
        List<CompletableFuture<AclDeleteResult>> results = new ArrayList<>();
        try (Admin admin = admin()) {
            for (AclBindingFilter filter : filters) {
                var deleted =
                        admin.deleteAcls(List.of(filter)).all().get().stream()
                                .map(AclDeleteResult.AclBindingDeleteResult::new)
                                .toList();
                results.add(CompletableFuture.completedFuture(new AclDeleteResult(deleted)));
            }
        }
        return results;
    }

    private Admin admin() {
        return Admin.create(
                Map.of(
                        node.has("broker") ? "bootstrap.servers" : "bootstrap.controllers",
                        "localhost:" + node.firstPort.join()));
    }
}
