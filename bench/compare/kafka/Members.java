import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * A group with {@code group.protocol=consumer}, whose partitions get ten records a second each.
 *
 * <p>Arguments: BROKERS TOPIC PARTITIONS. It reads lines of "MEMBERS SECONDS". For each, it adds so
 * many members, and waits for an even assignment, for so many seconds, and for all records so far.
 * Then it prints what has happened since its last line, as JSON.
 */
public final class Members {
    private static final int TICK_MS = 100;

    private final String brokers;
    private final String topic;
    private final int partitions;
    // The lock of this object guards all that follows. Times are in nanoseconds.
    private final List<Member> members = new ArrayList<>();
    private final BitSet seen = new BitSet();
    private final Set<Integer> moved = new HashSet<>();
    private final long[] lastArrival;
    private long[] longestPause;
    private int sent;
    private int twice;

    private Members(String brokers, String topic, int partitions) {
        this.brokers = brokers;
        this.topic = topic;
        this.partitions = partitions;
        lastArrival = new long[partitions];
        longestPause = new long[partitions];
    }

    public static void main(String[] arguments) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var group = new Members(arguments[0], arguments[1], Integer.parseInt(arguments[2]));
        new Thread(group::produce).start();
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            System.out.println(group.observe(input.nextInt(), input.nextInt()));
        }
        System.exit(0);
    }

    private synchronized String observe(int joining, int seconds) throws InterruptedException {
        long began = System.nanoTime();
        for (int i = 0; i < joining; i++) {
            var member = new Member();
            members.add(member);
            new Thread(member).start();
        }
        until(this::isEven);
        long even = System.nanoTime();
        until(() -> System.nanoTime() - even > seconds * 1e9);
        int records = sent;
        until(() -> seen.nextClearBit(0) >= records);

        var stayed = IntStream.range(0, partitions).filter(it -> !moved.contains(it));
        long pause = stayed.mapToLong(it -> longestPause[it]).max().orElse(0);
        var figures = "{\"even_ms\": %s, \"pause_ms\": %s, \"moved\": %s, \"twice\": %s}"
                .formatted((even - began) / 1e6, pause / 1e6, moved.size(), twice);
        longestPause = new long[partitions];
        moved.clear();
        twice = 0;
        return figures;
    }

    private boolean isEven() {
        var owned = members.stream().mapToInt(member -> member.owned).summaryStatistics();
        return owned.getSum() == partitions && owned.getMax() - owned.getMin() <= 1;
    }

    private void until(BooleanSupplier holds) throws InterruptedException {
        while (!holds.getAsBoolean()) {
            wait(10);
        }
    }

    private void produce() {
        var numbers = new IntegerSerializer();
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers);
        try (var producer = new KafkaProducer<>(settings, numbers, numbers)) {
            while (true) {
                for (int partition = 0; partition < partitions; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, nextNumber()));
                }
                Thread.sleep(TICK_MS);
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private synchronized int nextNumber() {
        return sent++;
    }

    private synchronized void arrive(ConsumerRecord<Integer, Integer> record) {
        twice += seen.get(record.value()) ? 1 : 0;
        seen.set(record.value());
        int partition = record.partition();
        long now = System.nanoTime();
        if (record.offset() > 0) {
            long pause = now - lastArrival[partition];
            longestPause[partition] = Math.max(longestPause[partition], pause);
        }
        lastArrival[partition] = now;
    }

    private final class Member implements Runnable, ConsumerRebalanceListener {
        int owned;

        @Override
        public void run() {
            Map<String, Object> settings = Map.of(
                    "bootstrap.servers", brokers,
                    "group.id", topic,
                    "group.protocol", "consumer",
                    "auto.offset.reset", "earliest");
            var numbers = new IntegerDeserializer();
            try (var consumer = new KafkaConsumer<>(settings, numbers, numbers)) {
                consumer.subscribe(List.of(topic), this);
                while (true) {
                    consumer.poll(Duration.ofMillis(TICK_MS)).forEach(Members.this::arrive);
                }
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> added) {
            synchronized (Members.this) {
                owned += added.size();
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> removed) {
            synchronized (Members.this) {
                owned -= removed.size();
                removed.forEach(partition -> moved.add(partition.partition()));
            }
        }
    }
}
