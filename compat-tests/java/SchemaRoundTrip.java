import com.squareup.wire.schema.Location;
import com.squareup.wire.schema.internal.parser.FieldElement;
import com.squareup.wire.schema.internal.parser.MessageElement;
import com.squareup.wire.schema.internal.parser.ProtoFileElement;
import com.squareup.wire.schema.internal.parser.ProtoParser;
import com.squareup.wire.schema.internal.parser.TypeElement;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.ParsedSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaString;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.DeserializationFeature;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.util.RandomData;

/**
 * Checks what the registry serves with Confluent's client, Wire and Jackson. `compat-tests/src/schemas/round_trip.rs` explains it.
 * Arguments: the registry's URL, and the list of `schema_round_trip.py`.
 */
public class SchemaRoundTrip {
    static final ObjectMapper JSON = new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

    public static void main(String[] arguments) throws IOException {
        RestService rest = new RestService(arguments[0]);
        for (JsonNode sample : JSON.readTree(new File(arguments[1]))) {
            try {
                switch (sample.get("schema_type").asText()) {
                    case "AVRO" -> avro(rest, sample);
                    case "JSON" -> lookUp(rest, sample, JSON.readTree(served(rest, sample).getSchemaString()).toString());
                    default -> protobuf(rest, sample);
                }
            } catch (RestClientException | IOException | RuntimeException failure) {
                throw new IllegalStateException(sample.toString(), failure);
            }
        }
    }

    static SchemaString served(RestService rest, JsonNode sample) throws IOException, RestClientException {
        return rest.getId(sample.get("id").asInt());
    }

    static void lookUp(RestService rest, JsonNode sample, String printed) throws IOException, RestClientException {
        SchemaString served = served(rest, sample);
        String subject = sample.get("subject").asText();
        for (boolean normalize : List.of(false, true)) {
            var found = rest.lookUpSubjectVersion(printed, served.getSchemaType(), served.getReferences(), subject, normalize, false);
            requireEqual(sample.get("id").asInt(), found.getId());
        }
    }

    static void avro(RestService rest, JsonNode sample) throws IOException, RestClientException {
        CachedSchemaRegistryClient client = new CachedSchemaRegistryClient(rest, 10);
        ParsedSchema fetched = client.getSchemaById(sample.get("id").asInt());
        if (sample.get("referred").path(0).asText().startsWith("[")) {
            // The client cannot print a schema whose reference is a list of types, so Avro prints it with all definitions.
            lookUp(rest, sample, fetched.rawSchema().toString());
        } else {
            requireEqual(sample.get("id").asInt(), client.getId(sample.get("subject").asText(), fetched));
        }

        Schema.Parser parser = new Schema.Parser();
        sample.get("referred").forEach(text -> parser.parse(text.asText()));
        Schema sent = parser.parse(sample.get("text").asText());
        for (Object value : new RandomData(sent, 3, 1L)) {
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            new GenericDatumWriter<>(sent).write(value, EncoderFactory.get().directBinaryEncoder(out, null));
            var reader = new GenericDatumReader<>((Schema) fetched.rawSchema());
            requireEqual(String.valueOf(value), String.valueOf(reader.read(null, DecoderFactory.get().binaryDecoder(out.toByteArray(), null))));
        }
    }

    static void protobuf(RestService rest, JsonNode sample) throws IOException, RestClientException {
        if (!sample.get("suits_wire").asBoolean()) return;
        ProtoFileElement fetched = parse(served(rest, sample).getSchemaString());
        lookUp(rest, sample, fetched.toSchema());
        boolean isGenerated = sample.get("text").asText().contains(" of_");
        if (!isGenerated || !sample.get("is_text").asBoolean()) return;

        Map<String, String> sent = indexes(parse(sample.get("text").asText()).getTypes(), "");
        requireEqual(sent, indexes(fetched.getTypes(), ""));
        sent.forEach((field, path) -> {
            // The payload is that field with the string "here". Its name ends with its number, and its tag takes two bytes.
            int tag = Integer.parseInt(field.substring("of_m".length())) << 3 | 2;
            System.out.printf("00%08x%02x%s%02x%02x0468657265 %s%n", sample.get("id").asInt(), path.length(), path, tag & 0x7f | 0x80, tag >> 7, field);
        });
    }

    static ProtoFileElement parse(String text) {
        return ProtoParser.Companion.parse(Location.get("default"), text);
    }

    /** The message indexes of the generated messages in hex, by the names of their own fields. Wire has no message for a map. */
    static Map<String, String> indexes(List<TypeElement> types, String path) {
        Map<String, String> indexes = new LinkedHashMap<>();
        int index = 0;
        for (TypeElement type : types) {
            if (!(type instanceof MessageElement message)) continue;
            String own = path + "%02x".formatted(2 * index++);
            for (FieldElement field : message.getFields()) {
                if (field.getName().startsWith("of_")) indexes.put(field.getName(), own);
            }
            // Wire does not count groups either, but only generated code can write a message that has one.
            boolean hasGroups = !message.getGroups().isEmpty() || message.getOneOfs().stream().anyMatch(it -> !it.getGroups().isEmpty());
            if (!hasGroups) indexes.putAll(indexes(message.getNestedTypes(), own));
        }
        return indexes;
    }

    static void requireEqual(Object expected, Object found) {
        if (!expected.equals(found)) throw new IllegalStateException("expected " + expected + ", not " + found);
    }
}
