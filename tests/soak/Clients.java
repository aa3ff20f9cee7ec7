import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The tenants' applications: {@code Clients RED.properties BLUE.properties FIRST_NUMBER}. They run until standard
 * input ends, and print the events that journal.py reads. A record's value is "NUMBER PART".
 */
public class Clients {
    /** Every producer and consumer is replaced after this time. */
    private static final Duration LIFETIME = Duration.ofSeconds(100);
    private static final String TIMEOUT_MS = "180000";
    private static final int KEYS = 500;

    private interface Session {
        void run(long endNanos) throws Exception;
    }

    private final String stream;
    private final Path credentials;
    private long next;
    private String transactionalId;

    private Clients(String stream, String credentials, String first) {
        this.stream = stream;
        this.credentials = Path.of(credentials);
        this.next = Long.parseLong(first);
    }

    public static void main(String[] args) throws IOException {
        var transfers = new Clients("transfers", args[0], args[2]);
        transfers.repeat(transfers::transact);
        transfers.repeat(end -> transfers.consume(end, "red.auditors", "consumer", "red.debits", "red.credits"));

        var state = new Clients("state", args[0], args[2]);
        state.repeat(end -> state.produce(end, "red.state", true));

        var jobs = new Clients("jobs", args[1], args[2]);
        jobs.repeat(end -> jobs.produce(end, "blue.jobs", false));
        jobs.repeat(end -> jobs.share(end, "blue.workers", "blue.jobs"));

        var archive = new Clients("archive", args[1], args[2]);
        archive.repeat(end -> archive.produce(end, "blue.archive", false));
        archive.repeat(end -> archive.consume(end, "blue.readers", "classic", "blue.archive"));

        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void repeat(Session session) {
        new Thread(() -> {
            try {
                while (true) {
                    session.run(System.nanoTime() + LIFETIME.toNanos());
                }
            } catch (Throwable error) {
                fail(error);
            }
        }, stream).start();
    }

    private void produce(long end, String topic, boolean withTombstones) throws Exception {
        try (var producer = producer(Map.of("compression.type", "lz4"))) {
            while (System.nanoTime() < end) {
                long number = next++;
                String key = Long.toString(number % KEYS);
                boolean isTombstone = withTombstones && number % 7 == 0;

                print("sent", number + " " + key + (isTombstone ? " 0" : " 1"));
                producer.send(new ProducerRecord<>(topic, key, isTombstone ? null : number + " 0"), (metadata, error) -> {
                    if (error == null) {
                        print("acked", number);
                    } else {
                        fail(error);
                    }
                });
                Thread.sleep(330);
            }
        }
    }

    /** After a failure, the next producer keeps the transactional ID, and so ends the open transaction. */
    private void transact(long end) throws Exception {
        if (transactionalId == null) {
            transactionalId = "red.transfers-" + next;
        }

        try (var producer = producer(Map.of("transactional.id", transactionalId, "transaction.timeout.ms", TIMEOUT_MS))) {
            producer.initTransactions();
            try {
                while (System.nanoTime() < end) {
                    transfer(producer, next++);
                }
                transactionalId = null;
            } catch (KafkaException error) {
                error.printStackTrace();
                print("failed", next - 1);
            }
        }
    }

    /** A transaction is half written most of the time, so that faults and restore points find it that way. */
    private void transfer(KafkaProducer<String, String> producer, long number) throws InterruptedException {
        print("sent", number + " - 4");
        producer.beginTransaction();
        for (int part = 0; part < 4; part++) {
            producer.send(new ProducerRecord<>(part < 2 ? "red.debits" : "red.credits", part % 2, "-", number + " " + part));
            Thread.sleep(250);
        }

        if (number % 5 == 4) {
            producer.flush();
            print("aborted", number);
            producer.abortTransaction();
        } else {
            producer.commitTransaction();
            print("acked", number);
        }
    }

    private void consume(long end, String group, String protocol, String... topics) throws IOException {
        var config = config(Map.of("group.id", group, "group.protocol", protocol, "isolation.level", "read_committed",
            "auto.offset.reset", "earliest", "default.api.timeout.ms", TIMEOUT_MS));

        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            // Without a listener, Java 4.4 can throw from poll() when its member is fenced.
            consumer.subscribe(List.of(topics), new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}
            });
            read(end, consumer::poll);
        }
    }

    private void share(long end, String group, String topic) throws IOException {
        var config = config(Map.of("group.id", group));
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            read(end, consumer::poll);
        }
    }

    private void read(long end, Function<Duration, ConsumerRecords<String, String>> poll) {
        while (System.nanoTime() < end) {
            poll.apply(Duration.ofSeconds(1)).forEach(record -> print("read", record.value()));
        }
    }

    private KafkaProducer<String, String> producer(Map<String, String> overrides) throws IOException {
        var config = config(overrides);
        config.putAll(Map.of("delivery.timeout.ms", TIMEOUT_MS, "max.block.ms", TIMEOUT_MS));
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private Properties config(Map<String, String> overrides) throws IOException {
        var config = new Properties();
        try (var reader = Files.newBufferedReader(credentials)) {
            config.load(reader);
        }
        config.putAll(overrides);
        return config;
    }

    private void fail(Throwable error) {
        error.printStackTrace();
        print("error", error.toString().replace('\n', ' '));
    }

    private void print(String event, Object details) {
        System.out.print(System.currentTimeMillis() + " " + event + " " + stream + " " + details + "\n");
    }
}
