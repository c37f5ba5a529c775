import java.util.HashMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Makes a batch that Kafka takes with its default limits, and whose records take many times as
 * much. The producer fills a batch by its estimate of the compression, which small batches lower.
 *
 * <p>Its arguments are BROKERS and TOPIC.
 */
public final class Burst {
    private static final int SMALL_BATCHES = 200;
    private static final int SMALL_RECORDS = 100;
    private static final int BURST_RECORDS = 100_000;
    private static final String LINE =
            "{\"level\":\"info\",\"request\":%d,\"text\":\"" + "all is well, ".repeat(28) + "\"}";

    private Burst() {}

    public static void main(String[] arguments) {
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("compression.type", "zstd");
        settings.put("batch.size", 1_000_000);
        settings.put("linger.ms", 60_000);
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            int number = 0;
            for (int batch = 0; batch <= SMALL_BATCHES; batch++) {
                int end = number + (batch < SMALL_BATCHES ? SMALL_RECORDS : BURST_RECORDS);
                for (; number < end; number++) {
                    producer.send(new ProducerRecord<>(arguments[1], LINE.formatted(number)));
                }
                producer.flush();
            }
        }
    }
}
