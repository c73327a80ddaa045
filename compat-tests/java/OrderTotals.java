import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericData;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecord;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * Counts each customer's "orders" into "totals", exactly once. All values are Avro, with the ids of a schema registry. The
 * arguments are the bootstrap servers, the registry's URL, and "count STATE_DIR" or "produce SCHEMA_VERSION". Both end when
 * their standard input does.
 *
 * <p>The producer takes a command on each line, and prints "done" after it: "send" starts a flow of orders, "pause" ends it,
 * and "read TOPIC" prints each committed value as JSON.
 */
public class OrderTotals {
    static final List<String> CUSTOMERS = List.of("ada", "bob", "cy", "dee", "eve");
    static final String ORDER = """
        {"type": "record", "name": "Order", "fields": [
            %s {"name": "id", "type": "string"}, {"name": "customer", "type": "string"}]}""";
    /** The first field of version 2. So neither version decodes the records of the other. */
    static final String NOTE = """
        {"name": "note", "type": "string", "default": ""},""";
    static final String TOTAL = """
        {"type": "record", "name": "Total", "fields": [
            {"name": "customer", "type": "string"}, {"name": "count", "type": "long"}, {"name": "id", "type": "string"}]}""";

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> halt(failure));
        if (arguments[2].equals("count")) {
            count(arguments[0], arguments[1], arguments[3]);
        } else {
            produce(arguments[0], avro(arguments[1], ORDER.formatted(arguments[3].equals("1") ? "" : NOTE)));
        }
        System.exit(0);
    }

    static void halt(Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static void count(String bootstrap, String registry, String stateDir) throws IOException {
        Properties properties = new Properties();
        properties.put(StreamsConfig.APPLICATION_ID_CONFIG, "order-totals");
        properties.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
        properties.put(StreamsConfig.STATE_DIR_CONFIG, stateDir);
        properties.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        properties.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 200);
        // The application may fail when its input is deleted. The group then misses it soon.
        properties.put("session.timeout.ms", 6000);
        properties.put("heartbeat.interval.ms", 1000);

        Serde<Map<String, Object>> orders = avro(registry, ORDER.formatted(""));
        Serde<Map<String, Object>> totals = avro(registry, TOTAL);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("orders", Consumed.with(Serdes.String(), orders))
            .groupBy((key, order) -> (String) order.get("customer"), Grouped.with("customers", Serdes.String(), orders))
            .aggregate(
                () -> Map.<String, Object>of("count", 0L),
                OrderTotals::add,
                Materialized.<String, Map<String, Object>>as(Stores.persistentKeyValueStore("store"))
                    .withKeySerde(Serdes.String())
                    .withValueSerde(totals))
            .toStream()
            .to("totals", Produced.with(Serdes.String(), totals));
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        streams.setUncaughtExceptionHandler(failure -> {
            halt(failure);
            return null;
        });
        streams.start();
        System.in.readAllBytes();
        streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
    }

    /** A total has the id of the last order that it includes. */
    static Map<String, Object> add(String customer, Map<String, Object> order, Map<String, Object> total) {
        return Map.of("customer", customer, "count", (Long) total.get("count") + 1, "id", order.get("id"));
    }

    static void produce(String bootstrap, Serde<Map<String, Object>> orders) throws Exception {
        var producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), new StringSerializer(), orders.serializer());
        Runnable send = () -> {
            try {
                for (String customer : CUSTOMERS) {
                    Map<String, Object> order = Map.of("note", "new", "id", UUID.randomUUID().toString(), "customer", customer);
                    producer.send(new ProducerRecord<>("orders", customer, order));
                }
            } catch (RuntimeException | LinkageError failure) {
                halt(failure);
            }
        };

        var sender = Executors.newSingleThreadScheduledExecutor();
        var commands = new BufferedReader(new InputStreamReader(System.in));
        Future<?> flow = null;
        for (String command; (command = commands.readLine()) != null; System.out.println("done")) {
            switch (command) {
                case "send" -> flow = sender.scheduleWithFixedDelay(send, 0, 100, TimeUnit.MILLISECONDS);
                case "pause" -> {
                    flow.cancel(false);
                    sender.submit(producer::flush).get();
                }
                default -> read(bootstrap, command.substring("read ".length()), orders);
            }
        }
    }

    static void read(String bootstrap, String topic, Serde<Map<String, Object>> serde) throws IOException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap,
            "isolation.level", "read_committed",
            "auto.offset.reset", "earliest",
            "allow.auto.create.topics", false,
            "fetch.max.wait.ms", 10);
        ObjectMapper json = new ObjectMapper();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), serde.deserializer())) {
            var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
            consumer.assign(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(20))) {
                    System.out.println(json.writeValueAsString(record.value()));
                }
            }
        }
    }

    /** Writes with this schema, and reads each value with the schema of its id. Confluent's serde is not on Maven Central. */
    static Serde<Map<String, Object>> avro(String url, String schema) {
        Avro avro = new Avro(url, schema);
        return Serdes.serdeFrom(
            (String topic, Map<String, Object> fields) -> fields == null ? null : avro.encode(topic, fields),
            (String topic, byte[] bytes) -> bytes == null ? null : avro.decode(bytes));
    }

    /** A value is a zero byte, the schema's id, and the record. */
    static class Avro {
        static final int PREFIX_BYTES = 5;

        final CachedSchemaRegistryClient registry;
        final AvroSchema schema;

        Avro(String url, String text) {
            registry = new CachedSchemaRegistryClient(new RestService(url), 10);
            schema = new AvroSchema(text);
        }

        byte[] encode(String topic, Map<String, Object> fields) {
            GenericRecord record = new GenericData.Record(schema.rawSchema());
            for (Schema.Field field : schema.rawSchema().getFields()) {
                record.put(field.name(), fields.get(field.name()));
            }
            try {
                ByteArrayOutputStream bytes = new ByteArrayOutputStream();
                bytes.write(0);
                new DataOutputStream(bytes).writeInt(registry.register(topic + "-value", schema));
                new GenericDatumWriter<>(schema.rawSchema()).write(record, EncoderFactory.get().directBinaryEncoder(bytes, null));
                return bytes.toByteArray();
            } catch (IOException | RestClientException failure) {
                throw new IllegalStateException(failure);
            }
        }

        Map<String, Object> decode(byte[] bytes) {
            int id = ByteBuffer.wrap(bytes).getInt(1);
            try {
                Schema written = (Schema) registry.getSchemaById(id).rawSchema();
                var decoder = DecoderFactory.get().binaryDecoder(bytes, PREFIX_BYTES, bytes.length - PREFIX_BYTES, null);
                GenericRecord record = new GenericDatumReader<GenericRecord>(written).read(null, decoder);
                if (!decoder.isEnd()) throw new IOException("the value is longer than its record");

                Map<String, Object> fields = new HashMap<>();
                for (Schema.Field field : written.getFields()) {
                    Object value = record.get(field.name());
                    fields.put(field.name(), value instanceof CharSequence ? value.toString() : value);
                }
                return fields;
            } catch (IOException | RestClientException failure) {
                throw new IllegalStateException("cannot decode a value with the schema id " + id, failure);
            }
        }
    }
}
