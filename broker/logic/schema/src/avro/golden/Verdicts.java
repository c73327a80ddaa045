import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.*;
import java.time.format.DateTimeFormatter;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/**
 * Prints verdicts.txt for the cases.txt of a directory, and writes the texts behind its digests to java.txt.
 * A case is a line of `reference, schema, value` with tabs between them. Two lines are a pair.
 */
public class Verdicts {
    static final int LINES_PER_ROW = 50;
    static final ObjectMapper JSON = new ObjectMapper();
    static final GenericData DATA = new GenericData().setFastReaderEnabled(false);

    record Parsed(Schema schema, String text) { }

    public static void main(String[] arguments) throws IOException {
        List<String> lines = Files.readAllLines(Path.of(arguments[0], "cases.txt"));
        System.out.println("# Made by record.sh with Avro " + Schema.class.getPackage().getImplementationVersion() + ".");
        System.out.println("# A line has 25 pairs: a digest of the cases, a digest of texts and values, and each verdict in both directions.");
        System.out.println("# . compatible, - invalid, Name, Fixed size, Enum symbols, Default, Type, Union branch, ambiguous Alias");
        StringBuilder all = new StringBuilder();
        for (int start = 0; start < lines.size(); start += LINES_PER_ROW) {
            List<String> row = lines.subList(start, start + LINES_PER_ROW);
            StringBuilder texts = new StringBuilder();
            StringBuilder verdicts = new StringBuilder();
            for (int at = 0; at < row.size(); at += 2) {
                Schema first = answer(row.get(at), texts);
                Schema second = answer(row.get(at + 1), texts);
                verdicts.append(first == null || second == null ? "--" : verdict(first, second) + verdict(second, first));
            }
            System.out.printf("%08x %08x %s%n", (String.join("\n", row) + "\n").hashCode(), texts.toString().hashCode(), verdicts);
            all.append(texts);
        }
        Files.writeString(Path.of(arguments[0], "java.txt"), all);
    }

    static Schema answer(String line, StringBuilder texts) throws IOException {
        String[] parts = line.split("\t", -1);
        Parsed stored = parse(parts, false);
        if (stored == null) {
            texts.append("invalid\n");
            return null;
        }
        texts.append(parse(parts, true) == null ? "stored " : "new ").append(stored.text);
        if (!parts[2].isEmpty()) texts.append(encoded(stored.schema, parts[2]));
        texts.append('\n');
        return stored.schema;
    }

    /** A registry checks names and defaults only in a new schema, and prints all types of a reference by name. */
    @SuppressWarnings("deprecation")
    static Parsed parse(String[] parts, boolean isNew) {
        Schema.Parser parser = new Schema.Parser(isNew ? NameValidator.UTF_VALIDATOR : NameValidator.NO_VALIDATION);
        parser.setValidateDefaults(isNew);
        try {
            if (!parts[0].isEmpty()) parser.parse(parts[0]);
            List<Schema> references = List.copyOf(parser.getTypes().values());
            Schema schema = parser.parse(parts[1]);
            return new Parsed(schema, schema.toString(references, false));
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    static String verdict(Schema reader, Schema writer) {
        try {
            var problems = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities();
            return problems.isEmpty() ? "." : switch (problems.get(0).getType()) {
                case NAME_MISMATCH -> "N";
                case FIXED_SIZE_MISMATCH -> "F";
                case MISSING_ENUM_SYMBOLS -> "E";
                case READER_FIELD_MISSING_DEFAULT_VALUE -> "D";
                case TYPE_MISMATCH -> "T";
                case MISSING_UNION_BRANCH -> "U";
            };
        } catch (AvroRuntimeException ambiguous) {
            return "A";
        }
    }

    /** The bytes of a value, and the JSON that people should see. */
    static String encoded(Schema schema, String json) throws IOException {
        GenericDatumReader<Object> reader = new GenericDatumReader<>(schema, schema, DATA) {
            @Override
            protected Object newMap(Object old, int size) {
                return new LinkedHashMap<>();
            }
        };
        Object value = reader.read(null, DecoderFactory.get().jsonDecoder(schema, json));
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        new GenericDatumWriter<>(schema, DATA).write(value, EncoderFactory.get().directBinaryEncoder(out, null));
        List<Integer> bytes = new ArrayList<>();
        for (byte one : out.toByteArray()) bytes.add(one & 0xff);
        return "\t" + bytes + "\t" + JSON.writeValueAsString(readable(schema, value));
    }

    static Object readable(Schema schema, Object value) {
        Map<String, Object> members = new LinkedHashMap<>();
        switch (schema.getType()) {
            case UNION:
                return readable(schema.getTypes().get(DATA.resolveUnion(schema, value)), value);
            case RECORD:
                for (Schema.Field field : schema.getFields())
                    members.put(field.name(), readable(field.schema(), ((GenericRecord) value).get(field.pos())));
                return members;
            case MAP:
                ((Map<?, ?>) value).forEach((key, item) -> members.put(key.toString(), readable(schema.getValueType(), item)));
                return members;
            case ARRAY:
                return ((List<?>) value).stream().map(item -> readable(schema.getElementType(), item)).toList();
            case STRING, ENUM:
                return value.toString();
            case BYTES:
                return readableBytes(schema.getLogicalType(), (ByteBuffer) value);
            case FIXED:
                return readableBytes(schema.getLogicalType(), ByteBuffer.wrap(((GenericFixed) value).bytes()));
            default:
                return schema.getLogicalType() == null ? value : time(schema.getLogicalType().getName(), ((Number) value).longValue());
        }
    }

    static Object readableBytes(LogicalType type, ByteBuffer bytes) {
        if (type == null) return Base64.getEncoder().encodeToString(bytes.array());
        if (type instanceof LogicalTypes.Decimal decimal) return new BigDecimal(new BigInteger(bytes.array()), decimal.getScale());
        if (type instanceof LogicalTypes.Uuid) return new UUID(bytes.getLong(), bytes.getLong()).toString();
        Map<String, Object> duration = new LinkedHashMap<>();
        bytes.order(ByteOrder.LITTLE_ENDIAN);
        for (String key : List.of("months", "days", "milliseconds")) duration.put(key, Integer.toUnsignedLong(bytes.getInt()));
        return duration;
    }

    static String time(String type, long number) {
        if (type.equals("date")) return LocalDate.ofEpochDay(number).toString();
        int digits = type.endsWith("millis") ? 3 : type.endsWith("micros") ? 6 : 9;
        Duration elapsed = Duration.ofNanos(number).multipliedBy((long) Math.pow(10, 9 - digits));
        String time = "HH:mm:ss." + "S".repeat(digits);
        String pattern = type.startsWith("time-") ? time : "uuuu-MM-dd'T'" + time + (type.startsWith("local") ? "" : "X");
        return DateTimeFormatter.ofPattern(pattern).format(Instant.EPOCH.plus(elapsed).atOffset(ZoneOffset.UTC));
    }
}
