import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The groups and transactions of Kafka 4, through a transfer. Two members copy the topics of a
 * pattern in transactions, and a third producer goes on after its transaction has timed out.
 *
 * <p>Its argument is BROKERS. It prints "transfer", and reads a line when that is done.
 */
public final class Clients {
    private static final Duration POLL = Duration.ofMillis(20);
    private static final List<String> INPUTS = List.of("in-a", "in-b");
    /** The pattern matches only a part of this name. */
    private static final String OUTPUT = "in-and-out";
    private static final int PARTITIONS = 2;
    private static final int ROUND = 100;

    private final String brokers;
    private final Admin admin;
    private final List<Member> members = new ArrayList<>();
    private int sent;
    private int copied;
    private int moved;

    private Clients(String brokers) {
        this.brokers = brokers;
        admin = Admin.create(settings());
    }

    public static void main(String[] arguments) {
        try {
            new Clients(arguments[0]).run();
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.out.println(error);
            System.exit(1);
        }
    }

    private void run() throws Exception {
        var topics = new ArrayList<>(List.of(topic(OUTPUT, 1)));
        INPUTS.forEach(name -> topics.add(topic(name, PARTITIONS)));
        admin.createTopics(topics).all().get();
        // Its time runs out while the group forms.
        var late = producer("transactional.id=late", "transaction.timeout.ms=5000");
        late.initTransactions();
        late.beginTransaction();
        late.send(new ProducerRecord<>(OUTPUT, "-1")).get();

        formGroup();
        copyRound();
        System.out.println("transfer");
        expect("the answer", (int) '\n', System.in.read());
        copyRound();
        goOnAfterTimeout(late);
        checkGroup();
        checkOutput();
        System.out.println(sent + " records, each once through a transfer and a timeout");
    }

    private void formGroup() throws Exception {
        members.addAll(List.of(new Member("first"), new Member("second")));
        until("each member has half of the partitions", () ->
                members.stream().allMatch(it -> it.consumer.assignment().size() == PARTITIONS));
        moved = 0;
    }

    private void copyRound() throws Exception {
        int epoch = transaction("first").producerEpoch();
        try (var producer = producer()) {
            for (int end = sent + ROUND; sent < end; sent++) {
                var topic = INPUTS.get(sent / PARTITIONS % INPUTS.size());
                producer.send(new ProducerRecord<>(topic, sent % PARTITIONS, null, "" + sent));
            }
        }
        until("all records are copied", () -> copied >= sent);
        expect("a commit raises the epoch", true, transaction("first").producerEpoch() > epoch);
    }

    private void goOnAfterTimeout(KafkaProducer<String, String> late) throws Exception {
        until("the timeout", () -> transaction("late").state() == TransactionState.COMPLETE_ABORT);
        try {
            late.send(new ProducerRecord<>(OUTPUT, "-2")).get();
            throw new IllegalStateException("a record is accepted after the timeout");
        } catch (ExecutionException error) {
            expect("the refusal", InvalidProducerEpochException.class, error.getCause().getClass());
        }
        late.abortTransaction();
        late.beginTransaction();
        late.send(new ProducerRecord<>(OUTPUT, "" + sent++));
        late.commitTransaction();
    }

    private void checkGroup() throws Exception {
        var before = new HashMap<Member, Double>();
        for (var member : members) {
            var offsets = member.consumer.committed(member.consumer.assignment());
            member.consumer.endOffsets(member.consumer.assignment()).forEach((partition, end) ->
                    expect("the offset of " + partition, end, offsets.get(partition).offset()));
            before.put(member, member.heartbeats());
        }
        until("the new leader answers a heartbeat of each member", () ->
                members.stream().allMatch(it -> it.heartbeats() > before.get(it)));
        var group = admin.describeConsumerGroups(List.of("copy")).all().get().get("copy");
        var found = List.of(group.type(), group.groupState(), group.members().size());
        expect("the group", List.of(GroupType.CONSUMER, GroupState.STABLE, 2), found);
    }

    private void checkOutput() throws Exception {
        var reader = consumer();
        reader.assign(Set.of(new TopicPartition(OUTPUT, 0)));
        var numbers = new ArrayList<Integer>();
        until("the last record", () -> {
            reader.poll(POLL).forEach(record -> numbers.add(Integer.valueOf(record.value())));
            return numbers.contains(sent - 1);
        });
        numbers.sort(null);
        expect("the output", IntStream.range(0, sent).boxed().toList(), numbers);
        expect("partitions that have moved", 0, moved);
    }

    /** Lets the members work until the condition holds. */
    private void until(String what, Callable<Boolean> condition) throws Exception {
        var deadline = Instant.now().plusSeconds(120);
        do {
            expect(what + " in time", true, Instant.now().isBefore(deadline));
            members.forEach(Member::copy);
        } while (!condition.call());
    }

    private final class Member implements ConsumerRebalanceListener {
        final KafkaConsumer<String, String> consumer =
                consumer("group.id=copy", "group.protocol=consumer", "enable.auto.commit=false");
        final KafkaProducer<String, String> producer;

        Member(String name) {
            producer = producer("transactional.id=" + name);
            producer.initTransactions();
            consumer.subscribe(new SubscriptionPattern("in-[a-z]"), this);
        }

        void copy() {
            var records = consumer.poll(POLL);
            if (!records.isEmpty()) {
                producer.beginTransaction();
                records.forEach(it -> producer.send(new ProducerRecord<>(OUTPUT, it.value())));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();
                copied += records.count();
            }
        }

        /** Returns how many heartbeats have been answered. */
        double heartbeats() {
            return consumer.metrics().values().stream()
                    .filter(metric -> metric.metricName().name().equals("heartbeat-total"))
                    .mapToDouble(metric -> (Double) metric.metricValue())
                    .sum();
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            moved += partitions.size();
        }
    }

    private TransactionDescription transaction(String id) throws Exception {
        return admin.describeTransactions(List.of(id)).description(id).get();
    }

    private KafkaProducer<String, String> producer(String... pairs) {
        return new KafkaProducer<>(settings(pairs), new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer(String... pairs) {
        var settings = settings(pairs);
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", "read_committed");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private Map<String, Object> settings(String... pairs) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", brokers));
        for (var pair : pairs) {
            settings.put(pair.split("=")[0], pair.split("=")[1]);
        }
        return settings;
    }

    private static NewTopic topic(String name, int partitions) {
        return new NewTopic(name, partitions, (short) -1);
    }

    private static void expect(String what, Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new IllegalStateException(what + ": expected " + expected + ", found " + found);
        }
    }
}
