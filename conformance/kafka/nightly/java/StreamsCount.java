import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Counts the numbers of "in" by their remainder, and computes each number for "out" from its count.
 * A wrong count ends the program. Arguments: CLIENT_PROPERTIES_FILE STATE_DIRECTORY.
 */
public final class StreamsCount {
    /** As many as "in" has partitions, so that the numbers of a key stay in order. */
    private static final int KEYS = 3;

    public static void main(String[] arguments) throws IOException {
        var settings = new Properties();
        try (var file = Files.newBufferedReader(Path.of(arguments[0]))) {
            settings.load(file);
        }
        settings.put("application.id", "count");
        settings.put("state.dir", arguments[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("num.stream.threads", 2);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // A cache would leave out counts.
        settings.put("statestore.cache.max.bytes", 0);
        // The next instance need not wait for the session of a killed one.
        settings.put("group.instance.id", "only");

        var builder = new StreamsBuilder();
        builder.<String, String>stream("in")
                .groupBy((none, number) -> "" + Long.parseLong(number) % KEYS)
                .aggregate(() -> "0", StreamsCount::count, Materialized.as("counts"))
                .toStream()
                .mapValues(StreamsCount::number)
                .to("out");
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, earlier) -> {
            if (state == KafkaStreams.State.ERROR) {
                System.exit(1);
            }
        });
        streams.start();
    }

    private static String count(String key, String number, String count) {
        var next = "" + (Long.parseLong(count) + 1);
        if (!number(key, next).equals(number)) {
            throw new IllegalStateException(number + " comes after " + count + " of its key");
        }
        return next;
    }

    private static String number(String key, String count) {
        return "" + ((Long.parseLong(count) - 1) * KEYS + Long.parseLong(key));
    }
}
