import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Optional;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies numbers exactly once, and counts them by their remainder. A wrong count ends the program.
 * It begins at the latest checkpoint, if there is one. bench/compare/kafka runs it, too.
 *
 * <p>Arguments: BROKERS INPUT OUTPUT CHECKPOINT_DIRECTORY DEFAULT|POOLING CHECKPOINT_MS.
 */
public final class FlinkCount {
    /** As many as the input has partitions, so that the numbers of a key stay in order. */
    private static final int KEYS = 3;
    /** By default, each takes a new transactional id at each checkpoint. */
    private static final int WRITERS = 4;

    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(arguments[0])
                .setTopics(arguments[1])
                .setGroupId("to-" + arguments[2])
                .setValueOnlyDeserializer(new SimpleStringSchema());
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("to-" + arguments[2])
                .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                        .setTopic(arguments[2])
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build());
        if (!arguments[4].equals("DEFAULT")) {
            sink.setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[4]));
        }
        var settings = settings(Files.createDirectories(Path.of(arguments[3])));
        var job = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        job.enableCheckpointing(Long.parseLong(arguments[5]));
        job.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "numbers")
                .keyBy(number -> Long.parseLong(number) % KEYS)
                .map(new Count())
                .sinkTo(sink.build())
                .setParallelism(WRITERS);
        job.execute();
    }

    private static Configuration settings(Path checkpoints) throws IOException {
        var settings = new Configuration();
        settings.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
        // A restart would hide the failure that causes it.
        settings.setString("restart-strategy.type", "none");
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        settings.setString("taskmanager.bind-host", "127.0.0.1");
        latest(checkpoints).ifPresent(
                it -> settings.setString("execution.state-recovery.path", it.toUri().toString()));
        return settings;
    }

    private static Optional<Path> latest(Path checkpoints) throws IOException {
        try (var files = Files.walk(checkpoints)) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .max(Comparator.comparing(file -> file.toFile().lastModified()));
        }
    }

    private static final class Count extends RichMapFunction<String, String> {
        private static final long serialVersionUID = 1;

        @Override
        public String map(String number) throws IOException {
            var state = getRuntimeContext().getState(new ValueStateDescriptor<>("n", Long.class));
            long count = state.value() == null ? 0 : state.value();
            if (Long.parseLong(number) / KEYS != count) {
                throw new IllegalStateException(number + " comes after " + count + " of its key");
            }
            state.update(count + 1);
            return number;
        }
    }
}
