import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Two members of a share group hold jobs while the leader changes. Each job must be done, and none
 * may come again after its acceptance is confirmed, or with a count that it had before.
 *
 * <p>Its argument is BROKERS, where the queue "work" has the topic "jobs" and a lease that outlasts
 * the test. It prints "transfer" and "kill", and reads a line when that is done.
 */
public final class Shares {
    private static final int ROUND = 200;
    private static final int PARTITIONS = 3;

    private final List<KafkaShareConsumer<String, String>> members = new ArrayList<>();
    private final Map<String, Short> counts = new HashMap<>();
    private final Set<String> done = new HashSet<>();
    private final Set<String> confirmed = new HashSet<>();
    private int sent;

    public static void main(String[] arguments) {
        try {
            new Shares().run(Map.of("bootstrap.servers", arguments[0]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.out.println(error);
            System.exit(1);
        }
    }

    private void run(Map<String, Object> cluster) throws Exception {
        Admin.create(cluster).createTopics(List.of(new NewTopic("jobs", PARTITIONS, (short) -1))).all().get();
        var settings = new HashMap<>(cluster);
        // While there is a transactional id, other clients are told of nodes that are down.
        settings.put("transactional.id", "jobs");
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        settings = new HashMap<>(cluster);
        settings.putAll(Map.of("group.id", "work", "share.acknowledgement.mode", "explicit"));
        settings.putAll(Map.of("max.poll.records", 20, "fetch.max.wait.ms", 50));
        for (int count = 0; count < 2; count++) {
            members.add(new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer()));
            members.get(count).subscribe(List.of("jobs"));
        }
        for (var fault : List.of("transfer", "kill")) {
            producer.beginTransaction();
            for (int end = sent + ROUND; sent < end; sent++) {
                producer.send(new ProducerRecord<>("jobs", sent % PARTITIONS, null, "" + sent));
            }
            producer.commitTransaction();
            var deadline = Instant.now().plusSeconds(120);
            for (int turn = 0; confirmed.size() < sent; turn++) {
                check(Instant.now().isBefore(deadline), (sent - confirmed.size()) + " jobs are left after a " + fault);
                work(members.get(turn % 2), confirmed.size() > sent - ROUND / 2 ? fault : null);
            }
        }
        members.forEach(KafkaShareConsumer::close);
        long again = counts.values().stream().filter(count -> count > 1).count();
        check(again > 0, "no job was held during a fault");
        System.out.println(sent + " records, of which " + again + " came again after a transfer or a kill");
    }

    /** Accepts the jobs of one poll. While it holds them, it asks for the fault unless that is done. */
    private void work(KafkaShareConsumer<String, String> member, String fault) throws Exception {
        var records = member.poll(Duration.ofMillis(100));
        if (fault != null && !records.isEmpty() && done.add(fault)) {
            System.out.println(fault);
            check(System.in.read() == '\n', "no answer");
        }
        for (var record : records) {
            short count = record.deliveryCount().orElseThrow();
            check(!confirmed.contains(record.value()), "a confirmed job came again: " + record);
            check(count > counts.getOrDefault(record.value(), (short) 0), "a count repeats: " + record);
            counts.put(record.value(), count);
            member.acknowledge(record, AcknowledgeType.ACCEPT);
        }
        member.commitSync(Duration.ofSeconds(10)).forEach((partition, error) -> {
            if (error.isEmpty()) {
                records.records(partition.topicPartition()).forEach(it -> confirmed.add(it.value()));
            }
        });
    }

    private static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new IllegalStateException(otherwise);
        }
    }
}
