import java.util.*;

import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs a transactional producer's command for each input line, and answers with "ok" or the error: BOOTSTRAP TOPIC.
 * The commands are begin, send VALUE, flush, abort and commit.
 */
public final class Transact {
    public static void main(String[] arguments) {
        var topic = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", topic);

        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
                var words = lines.nextLine().split(" ", 2);
                try {
                    switch (words[0]) {
                        case "begin" -> producer.beginTransaction();
                        case "send" -> producer.send(new ProducerRecord<>(topic, words[1]));
                        case "flush" -> producer.flush();
                        case "abort" -> producer.abortTransaction();
                        case "commit" -> producer.commitTransaction();
                        default -> throw new IllegalArgumentException(words[0]);
                    }
                    System.out.println("ok");
                } catch (KafkaException error) {
                    System.out.println(error + " " + error.getCause());
                }
            }
        }
    }
}
