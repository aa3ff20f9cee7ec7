import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.SQLException;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.config.Config;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigValue;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/**
 * Connectors that fail or hang on demand. The property `failure` applies while the file that the property
 * `marker` names exists in the directory of the system property `markers`. A source with the property `topic`
 * writes empty records to it.
 */
public class TestConnectors {
    static boolean fails(Map<String, String> config, String step) {
        return step.equals(config.get("failure"))
            && Files.exists(Path.of(System.getProperty("markers"), config.get("marker")));
    }

    static String problem(Map<String, String> config) {
        return "login failed with password " + config.getOrDefault("password", "");
    }

    static void logIn(Map<String, String> config, String step) {
        if (fails(config, step)) {
            throw new ConnectException("failed", new SQLException(problem(config)));
        }
    }

    static Config check(Map<String, String> config) {
        while (fails(config, "hang")) {
            LockSupport.parkNanos(100_000_000);
        }
        if (fails(config, "exception")) {
            throw new ConnectException(problem(config));
        }

        // Kafka 4.4 hides only the errors of a property that has a placeholder. Those of others can quote its value.
        ConfigValue host = new ConfigValue("host");
        if (fails(config, "validation")) {
            host.addErrorMessage(problem(config));
        }
        return new Config(List.of(host, new ConfigValue("password")));
    }

    static ConfigDef definition() {
        return new ConfigDef()
            .define("host", ConfigDef.Type.STRING, "", ConfigDef.Importance.LOW, "")
            .define("password", ConfigDef.Type.STRING, "", ConfigDef.Importance.LOW, "");
    }

    public static class TestSourceConnector extends SourceConnector {
        private Map<String, String> config;

        public void start(Map<String, String> config) {
            this.config = config;
            logIn(config, "connector");
        }

        public Config validate(Map<String, String> config) { return check(config); }
        public Class<? extends Task> taskClass() { return TestSourceTask.class; }
        public List<Map<String, String>> taskConfigs(int count) { return Collections.nCopies(count, config); }
        public ConfigDef config() { return definition(); }
        public String version() { return "1"; }
        public void stop() {}
    }

    public static class TestSourceTask extends SourceTask {
        private String topic;

        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(200);
            return topic == null ? null : List.of(new SourceRecord(null, null, topic, null, null));
        }

        public void start(Map<String, String> config) {
            topic = config.get("topic");
            logIn(config, "task");
        }

        public String version() { return "1"; }
        public void stop() {}
    }

    public static class TestSinkConnector extends SinkConnector {
        private Map<String, String> config;

        public void start(Map<String, String> config) { this.config = config; }
        public Class<? extends Task> taskClass() { return TestSinkTask.class; }
        public List<Map<String, String>> taskConfigs(int count) { return Collections.nCopies(count, config); }
        public ConfigDef config() { return definition(); }
        public String version() { return "1"; }
        public void stop() {}
    }

    public static class TestSinkTask extends SinkTask {
        public void start(Map<String, String> config) {}
        public void put(Collection<SinkRecord> records) {}
        public String version() { return "1"; }
        public void stop() {}
    }
}
