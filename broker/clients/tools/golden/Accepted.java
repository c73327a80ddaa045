import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.util.*;
import java.util.stream.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.tools.*;
import org.apache.kafka.tools.consumer.group.ConsumerGroupCommand;
import org.apache.kafka.tools.filter.TopicPartitionFilter;
import org.apache.kafka.tools.reassign.ReassignPartitionsCommand;

/**
 * Prints accepted.txt: inputs that the parsers of Kafka 4.4.0 accept, and what they find in them. A line is the parser, a tab
 * and `[input, [sorted items]]` in JSON. The inputs are examples, and variations with one character added, replaced or removed.
 *
 * Run it as `java -cp 'KAFKA_JARS/*' Accepted.java 12 > accepted.txt`. The number limits the variations for each parser;
 * 100000 prints all, for a thorough comparison after a parser has changed.
 */
public class Accepted {
    interface Parser {
        Stream<?> parse(String input) throws Exception;
    }

    static int limit;
    static final String MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule";
    static final String NOTHING = "(?!)";

    public static void main(String[] args) throws Exception {
        limit = Integer.parseInt(args[0]);
        System.setErr(new PrintStream(OutputStream.nullOutputStream()));

        print("add-config", NOTHING, list -> {
            Object options = options(ConfigCommand.class, "--add-config", list);
            return Accepted.<Map<?, ?>>call(ConfigCommand.class, null, "parseConfigsToBeAdded", options).entrySet().stream();
        }, "a=1,b=2,", "a=1,,", "a = [x,y=z] , b$c=", "a=x[,b=1", "a=[1],[b]=2", "S=[iterations=1,password=p]");
        print("delete-config", NOTHING, list -> {
            List<?> keys = call(ConfigCommand.class, null, "parseConfigsToBeDeleted", options(ConfigCommand.class, "--delete-config", list));
            return keys.stream().map(key -> key + "=");
        }, "a,b,", ",a,, b");
        // Difference on purpose: a second equals sign is refused here, as in later releases of Kafka.
        print("topic-config", "(?s).*=.*=.*", pair -> {
            Object options = options(TopicCommand.class, "--bootstrap-server", "a:1", "--create", "--topic", "t", "--config", pair);
            return Accepted.<Map<?, ?>>call(TopicCommand.class, null, "parseTopicConfigsToBeAdded", options).entrySet().stream();
        }, "retention.ms=1", "retention.ms = 1");
        print("replica-assignment", NOTHING, list -> {
            Map<?, ?> partitions = call(TopicCommand.class, null, "parseReplicaAssignment", list);
            return Stream.of(partitions.values());
        }, "1:2,2:3,", "1:, 2:,,");
        // Left out: a pattern that refers to a group which it does not have.
        print("topic-partitions", "(?s).*\\\\\\d.*",
            list -> chosen(new GetOffsetShell().createTopicPartitionFilterWithPatternList(list)), "a:1,", "a:1-3,b:-2,:3-", "a,,b:");
        print("partitions", NOTHING,
            list -> chosen(new GetOffsetShell().createTopicPartitionFilterWithTopicAndPartitionPattern(null, list)), "0,2,", ",");
        print("state", NOTHING,
            list -> Accepted.<Set<?>>call(ConsumerGroupCommand.class, null, "groupStatesFromString", list).stream(), "stable, Empty,");

        var offsets = new GroupOffsetsResetter(null, null,
            new GroupOffsetsResetter.GroupOffsetsResetterOptions(List.of("g"), List.of(), List.of(), List.of(), 0));
        print("topic-and-partitions", NOTHING, offsets::parseTopicsWithPartitions, "a:0,1,", "a:0:");
        // Differences on purpose: a fraction of a second has three digits here, a zone has its minutes, and a year four digits.
        print("to-datetime", "(?s)(?![12]\\d{3}-).*|.*(\\.\\d{1,2}(\\D.*)?|\\.\\d{4}.*|[+-]\\d\\d(?!00|:00|:30).+)", text -> Stream.of(Utils.getDateTime(text)),
            "2023-11-14T22:13:22.030", "2023-1-4T2:3:4.005+05:30", "2023-11-14T22:13:22.000-0100", "2023-11-14T22:13:22.000Z later");
        // Differences on purpose: a missing number is not 0, a lone CR ends a row, and blanks around a name do not count.
        print("offsets-file", "(?s).*\r[^\n].*", text -> {
            Map<String, Map<TopicPartition, org.apache.kafka.clients.consumer.OffsetAndMetadata>> plan =
                call(GroupOffsetsResetter.class, offsets, "parseResetPlan", text);
            var rows = plan.entrySet().stream().flatMap(group -> group.getValue().entrySet().stream()
                .map(row -> group.getKey() + " " + row.getKey() + " " + row.getValue().offset())).toList();
            var isPlain = rows.stream().allMatch(row -> row.matches("\\S+ \\S+-[1-9]\\d* [1-9]\\d*"));
            return isPlain ? rows.stream() : null;
        }, "orders,1,3,\n", "a,1,3\r\n\"b\",\"2\", 4 \r\n\n", "g,a,1,3,\n\"h,\"\"\" ,5,2,4");

        // Left out: the number -0.
        print("reassignment", "(?s).*-0.*", text -> {
            Map.Entry<List<Map.Entry<?, ?>>, Map<org.apache.kafka.common.TopicPartitionReplica, String>> plan =
                call(ReassignPartitionsCommand.class, null, "parsePartitionReassignmentData", text);
            return Stream.concat(plan.getKey().stream(), plan.getValue().entrySet().stream()).map(row -> row.getKey() + " " + row.getValue());
        }, "{\"version\":1,\"partitions\":[{\"topic\":\"a\",\"partition\":0,\"replicas\":[1,2],\"log_dirs\":[\"any\",\"/d\"]}]}\n\nkept", "{}");
        print("topics-to-move", NOTHING,
            text -> Accepted.<List<?>>call(ReassignPartitionsCommand.class, null, "parseTopicsData", text).stream(),
            "{\"topics\":[{\"topic\":\"a\"},{\"topic\":\"x\",\"topic\":\"b\"}]}}");
        print("delete-records", "(?s).*-0.*", text -> {
            Map<?, List<Long>> rows = call(DeleteRecordsCommand.class, null, "parseOffsetJsonStringWithoutDedup", text);
            return rows.entrySet().stream().map(row -> row.getKey() + " " + row.getValue().get(0));
        }, "{\"partitions\":[{\"topic\":\"a\",\"partition\":1,\"offset\":-1}],\"version\":1},");

        // Each character of this input stands for one byte. Left out: a lone slash or a backslash at the end of a line.
        var file = Files.createTempFile("jaas", ".conf");
        print("jaas-file", "(?s)(.*[^/*])?/[\r\n].*|.*\\\\\r.*", text -> {
            Files.writeString(file, text, StandardCharsets.ISO_8859_1);
            var modules = new com.sun.security.auth.login.ConfigFile(file.toUri()).getAppConfigurationEntry("KafkaClient");
            return modules[0].getLoginModuleName().equals(MODULE) ? modules[0].getOptions().entrySet().stream() : null;
        }, "// a\rKafkaClient {\r " + MODULE + " required\r u=\"a\\101\";\r};\r",
            "/* f\u00fcr */ KafkaClient { " + MODULE + " Required u=a-b.c p='x\n; };\r\nB {};");
        Files.delete(file);
    }

    /** Prints the examples and some of their variations, except those that match `left`. */
    static void print(String name, String left, Parser parser, String... examples) throws Exception {
        var variations = new TreeSet<String>();
        for (String example : examples) {
            for (int at = 0; at <= example.length(); at++) {
                String before = example.substring(0, at), after = example.substring(Math.min(at + 1, example.length()));
                variations.add(before + after);
                for (char added : ",:;= \t\r\n\"'[]{}+-0./\\#*$\u00fc".toCharArray()) {
                    variations.add(before + added + example.substring(at));
                    variations.add(before + added + after);
                }
            }
        }
        variations.removeAll(List.of(examples));
        var inputs = new ArrayList<>(variations);
        Collections.shuffle(inputs, new Random(1));
        inputs.addAll(0, List.of(examples));

        var json = new ObjectMapper().configure(com.fasterxml.jackson.core.JsonGenerator.Feature.ESCAPE_NON_ASCII, true);
        int count = 0;
        for (String input : inputs) {
            if (input.matches(left)) continue;
            List<String> items;
            try {
                items = parser.parse(input).map(Object::toString).distinct().sorted().toList();
            } catch (Exception refused) {
                continue;
            }
            System.out.println(name + "\t" + json.writeValueAsString(List.of(input, items)));
            if (++count == examples.length + limit) return;
        }
    }

    static Stream<TopicPartition> chosen(TopicPartitionFilter filter) {
        var all = Stream.of("a", "b").flatMap(topic -> IntStream.range(0, 4).mapToObj(index -> new TopicPartition(topic, index)));
        return all.filter(filter::isTopicPartitionAllowed);
    }

    /** The options of a tool, whose class is not public. */
    static Object options(Class<?> tool, String... words) throws Exception {
        var constructor = Class.forName(tool.getName() + "$" + tool.getSimpleName() + "Options").getDeclaredConstructor(String[].class);
        constructor.setAccessible(true);
        return constructor.newInstance((Object) words);
    }

    /** Calls a method that is not public. */
    @SuppressWarnings("unchecked")
    static <T> T call(Class<?> owner, Object object, String name, Object argument) throws Exception {
        Method method = owner.getDeclaredMethod(name, argument.getClass());
        method.setAccessible(true);
        return (T) method.invoke(object, argument);
    }
}
