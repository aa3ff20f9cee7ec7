import java.nio.file.*;
import java.time.Duration;
import java.util.*;

import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Clients that keep running while their cluster is restored: TOPIC TRANSACTION_TOPIC COMMIT_FILE PROPERTIES.
 * They print lines of "event NAME VALUE" for test_disaster_recovery.py. An error of the idempotent producer or a consumer ends the program.
 */
public class Survivors {
    static final Properties COMMON = new Properties();

    public static void main(String[] arguments) throws Exception {
        COMMON.load(Files.newBufferedReader(Path.of(arguments[3])));
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        for (String protocol : List.of("classic", "consumer")) new Thread(() -> consume(arguments[0], protocol)).start();
        new Thread(() -> commitLate(arguments[1], Path.of(arguments[2]))).start();
        produce(arguments[0]);
    }

    static void produce(String topic) {
        var producer = producer(Map.of("enable.idempotence", true, "delivery.timeout.ms", 300_000));
        int partitions = producer.partitionsFor(topic).size();
        for (int number = 0; ; number++) {
            String value = "java" + number;
            producer.send(new ProducerRecord<>(topic, number % partitions, null, value), (metadata, error) -> {
                if (error != null) fail(error);
                print("acknowledged", value);
            });
            print("sent", value);
            pause();
        }
    }

    static void consume(String topic, String protocol) {
        String group = "java-" + protocol;
        var settings = settings(Map.of("group.id", group, "group.protocol", protocol, "auto.offset.reset", "earliest"));
        // The classic consumer's poll() can throw if two brokers report a new cluster ID at once. The other clients keep the check.
        settings.put("metadata.cluster.check.enable", !protocol.equals("classic"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        // Without a listener, poll() can throw when the member is fenced (docs/operations/disaster-recovery.md).
        consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
        });
        while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> print(group, record.value()));
    }

    /** Keeps a transaction open until the file exists. */
    static void commitLate(String topic, Path file) {
        var producer = producer(Map.of("transactional.id", "java", "transaction.timeout.ms", 600_000));
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, "java"));
        producer.flush();
        print("open", topic);
        while (!Files.exists(file)) pause();
        try {
            producer.commitTransaction();
            print("commit", "succeeded");
        } catch (KafkaException error) {
            print("commit", Objects.requireNonNullElse(error.getCause(), error).getClass().getSimpleName());
        }
    }

    static Producer<String, String> producer(Map<String, Object> own) {
        return new KafkaProducer<>(settings(own), new StringSerializer(), new StringSerializer());
    }

    static Properties settings(Map<String, Object> own) {
        var settings = new Properties();
        settings.putAll(COMMON);
        settings.putAll(own);
        return settings;
    }

    static void print(String name, String value) {
        System.out.print("event " + name + " " + value + "\n");
    }

    static void pause() {
        java.util.concurrent.locks.LockSupport.parkNanos(Duration.ofMillis(200).toNanos());
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
