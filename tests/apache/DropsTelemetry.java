import org.apache.kafka.common.metrics.JmxReporter;
import org.apache.kafka.server.telemetry.ClientTelemetryExporter;
import org.apache.kafka.server.telemetry.ClientTelemetryExporterProvider;

/** A plugin that takes the metrics of clients. Apache Kafka offers their two APIs only if it has one. */
public final class DropsTelemetry extends JmxReporter implements ClientTelemetryExporterProvider {
    @Override
    public ClientTelemetryExporter clientTelemetryExporter() {
        return (context, payload) -> {};
    }
}
