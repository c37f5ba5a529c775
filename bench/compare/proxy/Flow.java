import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java's defaults for {@code Flow} in deploy/tests/proxy.py. Arguments: SETTINGS TOPIC. */
public final class Flow implements ConsumerRebalanceListener {
    private Flow() {}

    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        try (var file = Files.newBufferedReader(Path.of(arguments[0]))) {
            settings.load(file);
        }
        var topic = arguments[1];
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        new Thread(() -> {
            for (int number = 0; ; number++) {
                producer.send(new ProducerRecord<>(topic, number + " " + now()));
                LockSupport.parkNanos(Duration.ofMillis(20).toNanos());
            }
        }).start();

        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        var text = new StringDeserializer();
        var consumer = new KafkaConsumer<>(settings, text, text);
        consumer.subscribe(List.of(topic), new Flow());
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("record " + record.value() + " " + now());
            }
        }
    }

    private static double now() {
        return System.currentTimeMillis() / 1e3;
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        System.out.println("assigned");
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
}
