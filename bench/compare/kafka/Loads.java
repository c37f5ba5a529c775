import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The loads under Java's client. librdkafka.py has the same ones, except those of jobs.
 * {@code Client} in compare.py describes the lines that both read and print. Neither knows which
 * system it talks to.
 */
public final class Loads {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    private static final byte[] SMALL = new byte[256];

    private final String brokers;
    private final List<String> topics;
    private final double seconds;
    private final List<Long> delays = Collections.synchronizedList(new ArrayList<>());
    private long began;

    private Loads(String brokers, List<String> topics, double seconds) {
        this.brokers = brokers;
        this.topics = topics;
        this.seconds = seconds;
    }

    public static void main(String[] arguments) {
        try (var input = new Scanner(System.in)) {
            while (input.hasNextLine()) {
                var words = List.of(input.nextLine().split(" "));
                var topics = List.of(words.get(1).split(","));
                var loads = new Loads(words.get(0), topics, Double.parseDouble(words.get(2)));
                int number = Integer.parseInt(words.get(4));
                loads.run(words.get(3), number, words.subList(5, words.size()));
                System.out.println(loads.delays);
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        THREADS.shutdown();
    }

    private void run(String load, int number, List<String> rest) throws Exception {
        switch (load) {
            case "waiting" -> waiting(number);
            case "bulk" -> {
                var pairs = rest.stream().skip(1).toArray(String[]::new);
                bulk(number, Integer.parseInt(rest.get(0)), pairs);
            }
            case "replay" -> replay(number);
            case "live" -> live(number);
            case "lockstep" -> lockstep(number);
            case "transactions" -> transactions(number);
            case "backlog" -> backlog(number, Integer.parseInt(rest.get(0)));
            case "jobs" -> jobs(number, Integer.parseInt(rest.get(0)));
            default -> throw new IllegalArgumentException(load);
        }
    }

    /** Each producer waits for each answer. */
    private void waiting(int count) throws Exception {
        var producers = Stream.generate(() -> producer("linger.ms=0")).limit(count).toList();
        var keys = new AtomicInteger();
        var tasks = new ArrayList<Callable<Void>>();
        for (var producer : producers) {
            Callable<?> send = () -> producer.send(record(keys.getAndIncrement(), SMALL)).get();
            send.call();
            tasks.add(() -> repeat(send));
        }
        go();
        runAll(tasks);
        stop(delays.size());
        producers.forEach(KafkaProducer::close);
    }

    /** Sends records with the keys from 0 on, without waiting. */
    private void bulk(int most, int size, String... pairs) throws Exception {
        var random = new Random(1);
        var values = Stream.generate(() -> json(random, size)).limit(1024).toList();
        var acknowledged = new AtomicInteger(1);
        Callback count = (metadata, error) -> acknowledged.addAndGet(error == null ? 1 : 0);
        try (var producer = producer(pairs)) {
            producer.send(record(0, values.get(0))).get();
            go();
            int sent = 1;
            for (; sent < most && isRunning(); sent++) {
                producer.send(record(sent, values.get(sent % values.size())), count);
            }
            producer.flush();
            check(acknowledged.get() == sent, "records were refused");
            stop(sent - 1);
        }
    }

    /** Reads all that {@code bulk} has written, again and again. */
    private void replay(int records) {
        try (var consumer = consumer("fetch.max.wait.ms=10")) {
            go();
            long total = 0;
            for (; isRunning(); total += records) {
                consumer.assignment().forEach(partition -> consumer.seek(partition, 0));
                var keys = new BitSet(records);
                for (int count = 0; count < records; ) {
                    for (var record : consumer.poll(POLL)) {
                        keys.set(Integer.parseInt(new String(record.key())));
                        count++;
                    }
                }
                check(keys.nextClearBit(0) == records, "the replay lacks records");
            }
            stop(total);
        }
    }

    /** Writes to ten partitions on schedule, and reads all. A delay begins at the planned time. */
    private void live(int rate) throws Exception {
        try (var producer = producer("linger.ms=0"); var consumer = consumer()) {
            meetAtEnd(producer, consumer);
            int total = (int) (rate * seconds);
            long gap = 1_000_000_000 / rate;
            go();
            THREADS.execute(() -> {
                for (int i = 0; i < total; i++) {
                    while (elapsed() < i * gap) {
                        LockSupport.parkNanos(i * gap - elapsed());
                    }
                    var value = ByteBuffer.allocate(SMALL.length).putInt(i).array();
                    producer.send(new ProducerRecord<>(topics.get(0), i % 10, null, value));
                }
            });
            for (var seen = new BitSet(total); delays.size() < total; ) {
                for (var record : consumer.poll(POLL)) {
                    int i = ByteBuffer.wrap(record.value()).getInt();
                    if (!seen.get(i)) {
                        seen.set(i);
                        delays.add(elapsed() - i * gap);
                    }
                }
            }
            stop(total);
        }
    }

    /** Sends a record when the last has arrived, so that no two share the cost of a fetch. */
    private void lockstep(int partitions) throws Exception {
        try (var producer = producer("linger.ms=0"); var consumer = consumer()) {
            meetAtEnd(producer, consumer);
            go();
            repeat(() -> {
                int partition = delays.size() % partitions;
                producer.send(new ProducerRecord<>(topics.get(0), partition, null, SMALL));
                while (consumer.poll(POLL).isEmpty()) {
                    continue;
                }
                return null;
            });
            stop(delays.size());
        }
    }

    private void transactions(int records) throws Exception {
        try (var producer = producer("transactional.id=" + topics.get(0))) {
            producer.initTransactions();
            go();
            repeat(() -> {
                producer.beginTransaction();
                for (int key = 0; key < records; key++) {
                    producer.send(record(key, SMALL));
                }
                producer.commitTransaction();
                return null;
            });
            stop(delays.size() * records);
        }
    }

    /** Writes batches of the size that workers take, because Kafka sends a batch whole. */
    private void backlog(int records, int batch) {
        var acknowledged = new AtomicInteger();
        Callback count = (metadata, error) -> acknowledged.addAndGet(error == null ? 1 : 0);
        // A record takes up to 267 bytes. A small buffer keeps it from waiting until it expires.
        String size = "batch.size=" + 268 * batch;
        try (var producer = producer(size, "linger.ms=1000", "buffer.memory=" + batch * 200_000)) {
            int partitions = producer.partitionsFor(topics.get(0)).size();
            go();
            for (int i = 0; i < records; i++) {
                int partition = i / batch % partitions;
                producer.send(new ProducerRecord<>(topics.get(0), partition, null, SMALL), count);
            }
        }
        check(acknowledged.get() == records, "records were refused");
        stop(records);
    }

    /** A new share group works on the backlog. A job counts once its acceptance is confirmed. */
    private void jobs(int records, int batch) throws Exception {
        var group = new ConfigResource(ConfigResource.Type.GROUP, "workers-" + System.nanoTime());
        int end;
        try (var admin = Admin.create(settings())) {
            var earliest = new ConfigEntry("share.auto.offset.reset", "earliest");
            var change = new AlterConfigOp(earliest, AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(group, List.of(change))).all().get();
            var topic = admin.describeTopics(topics).allTopicNames().get().get(topics.get(0));
            end = records / topic.partitions().size();
        }
        var bytes = new ByteArrayDeserializer();
        // Kafka walks through all that fits into a fetch, however few records it then acquires.
        var settings = settings("group.id=" + group.name(), "max.poll.records=" + batch,
                "share.acquire.mode=record_limit", "fetch.max.bytes=" + (700 + 300 * batch));
        var workers = Stream.generate(() -> new KafkaShareConsumer<>(settings, bytes, bytes))
                .limit(16).toList();
        var seen = new ConcurrentHashMap<Integer, BitSet>();
        var delivered = new AtomicInteger();
        var confirmed = new AtomicInteger();
        var isLow = new AtomicBoolean();
        var joins = new ArrayList<Callable<Void>>();
        var turns = new ArrayList<Callable<Void>>();
        for (var worker : workers) {
            worker.subscribe(topics);
            worker.setAcknowledgementCommitCallback((offsets, error) -> offsets.values()
                    .forEach(each -> confirmed.addAndGet(error == null ? each.size() : 0)));
            // A poll accepts the jobs of the last one, which saves a request.
            Callable<Boolean> poll = () -> {
                var jobs = worker.poll(POLL);
                for (var job : jobs) {
                    var offsets = seen.computeIfAbsent(job.partition(), key -> new BitSet());
                    synchronized (offsets) {
                        offsets.set((int) job.offset());
                    }
                    isLow.compareAndSet(false, job.offset() > 0.9 * end);
                }
                delivered.addAndGet(jobs.count());
                return !jobs.isEmpty();
            };
            joins.add(() -> work(worker, () -> !poll.call()));
            // Only a poll with jobs ends a turn, because an empty one leaves a fetch under way.
            turns.add(() -> work(worker, () -> !poll.call() || isRunning() && !isLow.get()));
        }
        runAll(joins);
        // The first members give up partitions at their next heartbeat.
        Thread.sleep(end < records ? 600 : 0);
        int before = delivered.get();
        go();
        runAll(turns);
        stop(delivered.get() - before);
        workers.forEach(KafkaShareConsumer::close);
        check(confirmed.get() == delivered.get(), "acceptances were not confirmed");
        int gapless = seen.values().stream().mapToInt(offsets -> offsets.nextClearBit(0)).sum();
        check(gapless == delivered.get(), "jobs were skipped or repeated");
        check(seen.values().stream().allMatch(it -> it.length() < end), "a partition ran dry");
    }

    private static Void work(KafkaShareConsumer<?, ?> worker, Callable<Boolean> goesOn)
            throws Exception {
        while (goesOn.call()) {
            continue;
        }
        worker.commitSync();
        return null;
    }

    /** Connects the producer to the leaders, and leaves the consumer waiting for new records. */
    private void meetAtEnd(KafkaProducer<byte[], byte[]> producer, KafkaConsumer<?, ?> consumer)
            throws Exception {
        for (int partition = 0; partition < 10; partition++) {
            producer.send(new ProducerRecord<>(topics.get(0), partition, null, SMALL)).get();
        }
        consumer.endOffsets(consumer.assignment()).forEach(consumer::seek);
        consumer.poll(Duration.ofMillis(600));
    }

    private static void runAll(List<Callable<Void>> tasks) throws Exception {
        for (var task : THREADS.invokeAll(tasks)) {
            task.get();
        }
    }

    private Void repeat(Callable<?> step) throws Exception {
        while (isRunning()) {
            long before = elapsed();
            step.call();
            delays.add(elapsed() - before);
        }
        return null;
    }

    private void go() {
        System.out.println("go");
        began = System.nanoTime();
    }

    private void stop(long records) {
        System.out.println(List.of(records, elapsed()));
    }

    private long elapsed() {
        return System.nanoTime() - began;
    }

    private boolean isRunning() {
        return elapsed() < seconds * 1e9;
    }

    private KafkaProducer<byte[], byte[]> producer(String... pairs) {
        var bytes = new ByteArraySerializer();
        return new KafkaProducer<>(settings(pairs), bytes, bytes);
    }

    /** Returns a consumer of all partitions, which is connected to their leaders. */
    private KafkaConsumer<byte[], byte[]> consumer(String... pairs) {
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(settings(pairs), bytes, bytes);
        consumer.assign(topics.stream()
                .flatMap(topic -> consumer.partitionsFor(topic).stream())
                .map(info -> new TopicPartition(info.topic(), info.partition()))
                .toList());
        consumer.endOffsets(consumer.assignment());
        return consumer;
    }

    private Map<String, Object> settings(String... pairs) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", brokers));
        for (var pair : pairs) {
            settings.put(pair.split("=")[0], pair.split("=")[1]);
        }
        return settings;
    }

    private ProducerRecord<byte[], byte[]> record(int key, byte[] value) {
        return new ProducerRecord<>(topics.get(0), Integer.toString(key).getBytes(), value);
    }

    /** Returns text that lz4 shrinks to about a third. */
    private static byte[] json(Random random, int size) {
        var text = new StringBuilder();
        while (text.length() < size) {
            text.append("{\"customer\":" + random.nextInt(1_000_000) + ",\"status\":\"shipped\",");
            text.append("\"amount\":" + random.nextInt(100_000) + "},");
        }
        return text.substring(0, size).getBytes();
    }

    private static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new IllegalStateException(otherwise);
        }
    }
}
