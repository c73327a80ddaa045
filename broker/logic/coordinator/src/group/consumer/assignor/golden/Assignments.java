import java.util.*;
import java.util.stream.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.api.assignor.*;
import org.apache.kafka.coordinator.group.assignor.*;
import org.apache.kafka.coordinator.group.modern.*;

/**
 * Prints assignments.txt: what Apache Kafka's own assignors say to groups whose members come, go and change their minds. One case is
 * one line of `assignor topics members assignment`: topics are `id=partitions`, members `name/instance/subscription/present
 * partitions`, partitions `id:partition.partition+id:…`. The arguments are seeds, one for each group, or ranges of them;
 * in those that stand alone it matters which of equally loaded members gives a partition.
 */
public class Assignments {
    record Member(String instance, TreeSet<Integer> topics, TreeMap<Integer, TreeSet<Integer>> assignment) { }

    /** Small ids keep Kafka's hash tables in order; those from 10 on are negative, for they are compared as signed numbers. */
    static Uuid uuid(int topic) {
        return new Uuid(topic < 10 ? 0 : Long.MIN_VALUE, topic);
    }

    static Map<Uuid, Set<Integer>> partitions(Member member) {
        Map<Uuid, Set<Integer>> partitions = new LinkedHashMap<>();
        member.assignment.forEach((topic, assigned) -> partitions.put(uuid(topic), assigned));
        return partitions;
    }

    static String text(Map<Integer, TreeSet<Integer>> assignment) {
        return assignment.entrySet().stream().map(topic -> topic.getKey() + ":" + join(topic.getValue(), ".")).collect(Collectors.joining("+"));
    }

    static String join(Collection<?> items, String separator) {
        return items.stream().map(Object::toString).collect(Collectors.joining(separator));
    }

    static void assign(ConsumerGroupPartitionAssignor assignor, Map<Integer, Integer> topics, TreeMap<String, Member> members) {
        Map<String, MemberSubscriptionAndAssignmentImpl> specs = new TreeMap<>();
        Map<Uuid, Map<Integer, String>> owners = new HashMap<>();
        members.forEach((name, member) -> {
            specs.put(name, new MemberSubscriptionAndAssignmentImpl(Optional.empty(), Optional.ofNullable(member.instance),
                member.topics.stream().map(Assignments::uuid).collect(Collectors.toCollection(LinkedHashSet::new)),
                new Assignment(partitions(member))));
            partitions(member).forEach((topic, assigned) ->
                assigned.forEach(partition -> owners.computeIfAbsent(topic, id -> new HashMap<>()).put(partition, name)));
        });
        boolean isHomogeneous = members.values().stream().map(Member::topics).distinct().count() <= 1;
        Map<Uuid, Integer> counts = new HashMap<>();
        topics.forEach((topic, partitions) -> counts.put(uuid(topic), partitions));
        Map<String, MemberAssignment> result = assignor.assign(
            new GroupSpecImpl(specs, isHomogeneous ? SubscriptionType.HOMOGENEOUS : SubscriptionType.HETEROGENEOUS, owners),
            new SubscribedTopicDescriber() {
                public int numPartitions(Uuid topic) {
                    return counts.getOrDefault(topic, -1);
                }

                public Set<String> racksForPartition(Uuid topic, int partition) {
                    return Set.of();
                }
            }).members();

        String before = members.entrySet().stream().map(member -> String.join("/", member.getKey(),
            Objects.toString(member.getValue().instance, ""), join(member.getValue().topics, "+"), text(member.getValue().assignment)))
            .collect(Collectors.joining(","));
        members.forEach((name, member) -> {
            member.assignment.clear();
            if (result.containsKey(name))
                result.get(name).partitions().forEach((topic, assigned) ->
                    member.assignment.put((int) topic.getLeastSignificantBits(), new TreeSet<>(assigned)));
        });
        System.out.println(String.join(" ", assignor.name(),
            join(topics.entrySet(), ","), before,
            members.entrySet().stream().map(member -> member.getKey() + "/" + text(member.getValue().assignment)).collect(Collectors.joining(","))));
    }

    public static void main(String[] args) {
        System.out.println("# Made by Assignments.java with the jars of Apache Kafka 4.3.1: java -cp 'libs/*:.' Assignments " + String.join(" ", args));
        for (String seeds : args) {
            int[] range = Arrays.stream(seeds.split("-")).mapToInt(Integer::parseInt).toArray();
            for (int seed = range[0]; seed <= range[range.length - 1]; seed++)
                live(seed);
        }
    }

    static void live(int seed) {
        Random random = new Random(seed * 0x9E3779B97F4A7C15L);
        ConsumerGroupPartitionAssignor assignor = seed % 4 == 0 ? new RangeAssignor() : new UniformAssignor();
        boolean isHomogeneous = seed % 4 == 1 || random.nextInt(8) == 0;
        TreeMap<Integer, Integer> topics = new TreeMap<>();
        while (topics.size() < 1 + random.nextInt(6))
            topics.put(2 + random.nextInt(14), random.nextInt(4) == 0 ? 1 + random.nextInt(30) : 1 + random.nextInt(9));
        List<Integer> ids = new ArrayList<>(topics.keySet());
        TreeSet<Integer> common = new TreeSet<>(ids);
        TreeMap<String, Member> members = new TreeMap<>();
        for (int step = 0; step < 5; step++) {
            int changes = 1 + random.nextInt(step == 0 ? 9 : 3);
            for (int change = 0; change < changes; change++) {
                String name = "m" + (char) ('a' + random.nextInt(20));
                TreeSet<Integer> subscription = new TreeSet<>(common);
                if (!isHomogeneous)
                    subscription.removeIf(topic -> random.nextInt(3) > 0);
                if (members.size() > 1 && random.nextInt(3) == 0)
                    members.remove(new ArrayList<>(members.keySet()).get(random.nextInt(members.size())));
                else if (members.containsKey(name)) {
                    members.get(name).topics.clear();
                    members.get(name).topics.addAll(subscription);
                } else
                    members.put(name, new Member(random.nextInt(3) == 0 ? "i" + (char) ('z' - name.charAt(1) + 'a') : null, subscription, new TreeMap<>()));
            }
            if (random.nextInt(4) == 0) {
                int grown = ids.get(random.nextInt(ids.size()));
                topics.merge(grown, 1 + random.nextInt(5), Integer::sum);
            }
            if (isHomogeneous && random.nextInt(4) == 0) {
                common = new TreeSet<>(ids);
                common.removeIf(topic -> random.nextInt(3) == 0);
                for (Member member : members.values()) {
                    member.topics.clear();
                    member.topics.addAll(common);
                }
            }
            assign(assignor, topics, members);
        }
    }
}
