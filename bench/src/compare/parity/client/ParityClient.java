import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SplittableRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The client process for the Java client. protocol.rs describes it, and librdkafka.rs does the same with librdkafka. */
public final class ParityClient {
    private static final long RUN = 1;
    private static final int HEADER_BYTES = 24;
    private static final int CHECKED_BYTES = 96;
    private static final byte[] MAGIC = "otV1".getBytes(StandardCharsets.UTF_8);
    private static final byte[] SHARED_KEY = "shared".getBytes(StandardCharsets.UTF_8);
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(100);
    private static final long COMMIT_INTERVAL_MS = 500;
    private static final long TRANSACTION_LENGTH_MS = 100;
    private static final long ABORT_EVERY = 10;
    private static final PrintStream OUTPUT =
            new PrintStream(new BufferedOutputStream(new FileOutputStream(FileDescriptor.out), 1 << 16));

    public record ClientJob(
            String topic, int partitions, int producers, int groups, boolean slowGroup,
            int recordBytes, int randomBytes, long stride, boolean compacted, boolean transactional,
            Map<String, Object> producerProperties, Map<String, Object> consumerProperties) {}

    private final ClientJob job;
    private volatile boolean isStopped;

    private ParityClient(ClientJob job) {
        this.job = job;
    }

    public static void main(String[] arguments) throws IOException {
        // Log messages must not mix with events.
        System.setOut(System.err);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        spawn(() -> {
            while (!OUTPUT.checkError()) { // also flushes
                sleep(10);
            }
        });

        new ParityClient(new ObjectMapper().readValue(arguments[0], ClientJob.class)).run();
        System.exit(0);
    }

    private void run() throws IOException {
        IntStream.range(0, job.groups + (job.slowGroup ? 1 : 0)).forEach(group -> spawn(() -> consume(group)));
        List<NumberedProducer> producers = IntStream.range(0, job.producers).mapToObj(NumberedProducer::new).toList();

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "produce" -> produce(producers, Long.parseLong(words[1]), Long.parseLong(words[2]));
                case "stop" -> isStopped = true;
                case "read" -> readTopic();
                default -> throw new IllegalArgumentException("unknown command " + line);
            }
        }
    }

    private void produce(List<NumberedProducer> producers, long intervalNs, long count) {
        isStopped = false;
        AtomicInteger running = new AtomicInteger(producers.size());

        producers.forEach(producer -> spawn(() -> {
            try {
                producer.produce(intervalNs, count);
            } catch (KafkaException | IllegalStateException error) {
                emitError("transaction", error);
                producer.emitFlushed("Unknown");
            }
            if (running.decrementAndGet() == 0) {
                emit("done");
            }
        }));
    }

    private final class NumberedProducer {
        private final int index;
        private final KafkaProducer<byte[], byte[]> client;
        private final byte[] value = new byte[job.recordBytes];
        private long nextNumber;
        private long transactions;
        private Long transactionStart;

        NumberedProducer(int index) {
            Map<String, Object> properties = new HashMap<>(job.producerProperties);
            if (job.transactional) {
                properties.put("transactional.id", job.topic + "-" + index);
            }

            this.index = index;
            this.client = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer());
            if (job.transactional) {
                client.initTransactions();
            }
        }

        void produce(long intervalNs, long count) {
            long start = System.currentTimeMillis();
            long shift = intervalNs * index / job.producers;

            for (long step = 0; step < count; step++) {
                long due = start + (step * intervalNs + shift) / 1_000_000;
                if (!waitUntil(due)) {
                    break;
                }
                if (job.transactional && transactionStart == null) {
                    client.beginTransaction();
                    transactionStart = System.currentTimeMillis();
                }
                send(due);
            }
            flush();
        }

        private boolean waitUntil(long due) {
            while (!isStopped) {
                if (transactionStart != null && elapsedMs(transactionStart) >= TRANSACTION_LENGTH_MS) {
                    flush();
                }
                long wait = due - System.currentTimeMillis();
                if (wait <= 0) {
                    return true;
                }
                sleep(Math.min(wait, 20));
            }
            return false;
        }

        private void send(long due) {
            long number = nextNumber++;
            writeValue(ByteBuffer.wrap(value, 0, job.randomBytes), index, number);
            int partition = (int) ((number / job.stride + index) % job.partitions);

            try {
                client.send(new ProducerRecord<>(job.topic, partition, due, key(number), value), (result, error) -> {
                    if (error != null) {
                        emitError("produce", error);
                    } else {
                        emit("acked " + index + " " + number + " " + partition + " " + result.offset() + " " + elapsedMs(due));
                    }
                });
            } catch (KafkaException error) {
                emitError("produce", error);
            }
        }

        private byte[] key(long number) {
            if (!job.compacted) {
                return null;
            }
            return number % 7 < 3 ? SHARED_KEY : Arrays.copyOf(value, HEADER_BYTES);
        }

        private void flush() {
            client.flush();
            emitFlushed(transactionStart == null ? "Committed" : endTransaction());
        }

        private String endTransaction() {
            transactionStart = null;
            if (++transactions % ABORT_EVERY != 0) {
                try {
                    client.commitTransaction();
                    return "Committed";
                } catch (KafkaException error) {
                    emitError("transaction", error);
                }
            }
            client.abortTransaction();
            return "Aborted";
        }

        void emitFlushed(String outcome) {
            emit("flushed " + index + " " + nextNumber + " " + outcome);
        }
    }

    private KafkaConsumer<byte[], byte[]> consumer(Map<String, Object> more) {
        Map<String, Object> properties = new HashMap<>(job.consumerProperties);
        properties.putAll(more);
        return new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private void consume(int group) {
        KafkaConsumer<byte[], byte[]> consumer = consumer(Map.of("group.id", job.topic + "-" + group));
        consumer.subscribe(List.of(job.topic));

        long lastCommit = System.currentTimeMillis();
        boolean hasUncommitted = false;
        while (true) {
            ConsumerRecords<byte[], byte[]> records = poll(consumer);
            for (ConsumerRecord<byte[], byte[]> record : records) {
                if (group == job.groups) {
                    // The slow group reads at most 1 MB or 200 records per second.
                    sleep(Math.max(5, job.recordBytes / 1000));
                } else {
                    identify(record).ifPresent(it -> emit("delivered " + group + " " + it + " " + elapsedMs(record.timestamp())));
                }
            }

            // Also after an empty poll. Otherwise no commit would fall into an outage.
            hasUncommitted |= !records.isEmpty();
            if (hasUncommitted && elapsedMs(lastCommit) >= COMMIT_INTERVAL_MS) {
                commit(consumer);
                lastCommit = System.currentTimeMillis();
                hasUncommitted = false;
            }
        }
    }

    private void readTopic() {
        try (KafkaConsumer<byte[], byte[]> reader = consumer(Map.of())) {
            List<TopicPartition> partitions = IntStream.range(0, job.partitions).mapToObj(it -> new TopicPartition(job.topic, it)).toList();
            reader.assign(partitions);
            partitions.forEach(partition -> reader.seek(partition, 0));

            reader.endOffsets(partitions).forEach((partition, end) -> {
                while (reader.position(partition) < end) {
                    poll(reader).forEach(record -> identify(record).ifPresent(it -> emit("read " + it)));
                }
            });
            emit("done");
        }
    }

    private static ConsumerRecords<byte[], byte[]> poll(KafkaConsumer<byte[], byte[]> consumer) {
        try {
            return consumer.poll(POLL_TIMEOUT);
        } catch (KafkaException | IllegalStateException error) {
            emitError("poll", error);
            sleep(POLL_TIMEOUT.toMillis());
            return ConsumerRecords.empty();
        }
    }

    private static void commit(KafkaConsumer<byte[], byte[]> consumer) {
        try {
            consumer.commitSync();
        } catch (KafkaException error) {
            emitError("commit", error);
        }
    }

    /** The record as part of an event, unless it is corrupt. The batch's CRC covers the bytes that this does not compare. */
    private Optional<String> identify(ConsumerRecord<byte[], byte[]> record) {
        if (record.value() != null && record.value().length == job.recordBytes) {
            ByteBuffer actual = ByteBuffer.wrap(record.value(), 0, Math.min(job.randomBytes, CHECKED_BYTES));
            int producer = actual.getInt(12);
            long number = actual.getLong(16);

            ByteBuffer expected = ByteBuffer.allocate(actual.limit());
            writeValue(expected, producer, number);
            if (expected.flip().equals(actual)) {
                return Optional.of(producer + " " + number + " " + record.partition() + " " + record.offset());
            }
        }

        emit("error corruption partition " + record.partition() + ", offset " + record.offset());
        return Optional.empty();
    }

    /** The header of record.rs, and a padding that depends on it. */
    private static void writeValue(ByteBuffer value, int producer, long number) {
        value.put(MAGIC).putLong(RUN).putInt(producer).putLong(number);

        SplittableRandom random = new SplittableRandom(number ^ ((long) producer << 48));
        while (value.remaining() >= Long.BYTES) {
            value.putLong(random.nextLong());
        }
        value.position(value.limit());
    }

    private static void emit(String event) {
        OUTPUT.writeBytes((event + "\n").getBytes(StandardCharsets.UTF_8));
    }

    private static void emitError(String operation, Exception error) {
        emit("error " + operation + " " + error.toString().replace('\n', ' '));
    }

    private static long elapsedMs(long since) {
        return Math.max(0, System.currentTimeMillis() - since);
    }

    private static void sleep(long milliseconds) {
        LockSupport.parkNanos(milliseconds * 1_000_000);
    }

    private static void spawn(Runnable task) {
        new Thread(task).start();
    }
}
