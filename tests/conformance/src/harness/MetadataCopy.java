package harness;

import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.image.*;
import org.apache.kafka.metadata.*;
import org.apache.kafka.server.common.KRaftVersion;

import scala.Option;

import java.io.*;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.util.*;
import java.util.stream.*;

/** The metadata of one node, replayed from its metadata log with Apache's classes. */
final class MetadataCopy {
    final KRaftMetadataCache cache;
    private final Node node;
    private final Map<Path, Long> positions = new HashMap<>();
    private MetadataImage image = MetadataImage.EMPTY;
    private long offset = -1;
    private long registeredAt;

    MetadataCopy(Node node) {
        this.node = node;
        cache = new KRaftMetadataCache(node.config.nodeId(), () -> KRaftVersion.KRAFT_VERSION_1);
    }

    synchronized MetadataImage refresh() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        boolean changed = false;
        File[] segments =
                new File(node.config.metadataLogDir(), "__cluster_metadata-0")
                        .listFiles((d, n) -> n.endsWith(".log"));
        try {
            for (File segment :
                    segments == null ? List.<File>of() : Stream.of(segments).sorted().toList()) {
                long position = positions.getOrDefault(segment.toPath(), 0L);
                if (segment.length() <= position) continue;
                byte[] bytes;
                try (InputStream in = new FileInputStream(segment)) {
                    in.skipNBytes(position);
                    bytes = in.readAllBytes();
                }
                for (RecordBatch batch :
                        MemoryRecords.readableRecords(ByteBuffer.wrap(bytes)).batches()) {
                    position += batch.sizeInBytes();
                    offset = batch.lastOffset();
                    if (batch.isControlBatch()) continue;
                    for (var record : batch) {
                        ApiMessage message =
                                MetadataRecordSerde.INSTANCE
                                        .read(
                                                new ByteBufferAccessor(record.value()),
                                                record.valueSize())
                                        .message();
                        if (message instanceof NoOpRecord
                                || message instanceof BeginTransactionRecord
                                || message instanceof EndTransactionRecord) continue;
                        if (message instanceof RegisterBrokerRecord r
                                && r.brokerId() == node.config.nodeId())
                            registeredAt = batch.maxTimestamp();
                        delta.replay(message);
                        changed = true;
                    }
                }
                positions.put(segment.toPath(), position);
            }
            if (!changed) return image;
            Thread.sleep(100); // A record is on disk a moment before the node applies it.
        } catch (IOException gone) {
            return image;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        image = delta.apply(new MetadataProvenance(offset, 0, 0, true));
        cache.setImage(image);
        if (delta.configsDelta() != null) {
            // Tests wait for broker.config() to show a dynamic change.
            node.config.dynamicConfig().initialize(Option.empty());
            node.config
                    .dynamicConfig()
                    .updateDefaultConfig(
                            image.configs()
                                    .configProperties(
                                            new ConfigResource(ConfigResource.Type.BROKER, "")),
                            false);
            node.config
                    .dynamicConfig()
                    .updateBrokerConfig(
                            node.config.nodeId(),
                            image.configs()
                                    .configProperties(
                                            new ConfigResource(
                                                    ConfigResource.Type.BROKER,
                                                    "" + node.config.nodeId())),
                            false);
        }
        return image;
    }

    boolean unfencedSince(long time) {
        BrokerRegistration self = refresh().cluster().broker(node.config.nodeId());
        return self != null
                && !self.fenced()
                && !self.inControlledShutdown()
                && registeredAt >= time - 200;
    }

    long lastOffset() {
        refresh();
        return offset;
    }
}
