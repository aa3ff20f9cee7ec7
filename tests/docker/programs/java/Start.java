import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** The module's containers for Apache's image and for Confluent's. */
class Start {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]);
        try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
            kafka.withNetworkMode(arguments[1]).start();
            System.out.println(kafka.getBootstrapServers());
            System.in.read();
        }
        try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
            kafka.withNetworkMode(arguments[1]).start();
            System.out.println(kafka.getBootstrapServers());
            System.in.read();
        }
    }
}
