import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import milena.junit.Cluster;
import milena.junit.Milena;
import milena.junit.MilenaException;
import milena.junit.Requests;
import milena.junit.Rule;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

/** The annotation's options, and the commands that the manual's examples do not use. */
@Timeout(300)
class OptionsTest {
    private static final String SENT = "sent";

    @Test
    @Milena(nodes = 3, topics = "orders")
    void aRuleAffectsOnlyTheSelectedRequests(Cluster milena) throws Exception {
        // The quotes and the umlaut test the JSON in both directions.
        String clientId = "\"k\u00e4sse\"";
        Map<String, ?> till = Map.of("client.id", clientId);
        milena.moveLeader("orders", 0, 2);
        Rule elsewhere = milena.fail("Produce", "INVALID_RECORD", Requests.all().node(1));
        Rule rule = milena.fail("Produce", "INVALID_RECORD", Requests.all().clientId(clientId));
        assertEquals("InvalidRecordException", send(milena, till));
        assertEquals("InvalidRecordException", send(milena, till));
        assertEquals(SENT, send(milena, Map.of()));

        milena.clearRules();
        var rules = List.of(elsewhere, rule, milena.loseRequest("Produce", Requests.next(2)), milena.delay("Produce", 10));
        assertEquals(SENT, send(milena, till));
        assertEquals(List.of(0, 2, 2, 1), rules.stream().map(Rule::fired).toList());
        assertRefused("k\u00e4sse", () -> milena.loseResponse(clientId + "\n"));
    }

    @Test
    @Milena(nodes = 3, topics = "orders")
    void nodesLeadersAndCoordinatorsFollowCommands(Cluster milena) throws Exception {
        try (Admin admin = Admin.create(milena.clientConfig())) {
            int leader = milena.moveLeader("orders", 0).id();
            var orders = admin.describeTopics(List.of("orders")).allTopicNames().get().get("orders");
            assertEquals(leader, orders.partitions().get(0).leader().id());
            assertEquals(milena.nodes().get(1), milena.moveGroupCoordinator("shop", 2));
            assertNotEquals(2, milena.moveGroupCoordinator("shop").id());
            assertEquals(3, milena.moveTransactionCoordinator("checkout", 3).id());
            assertEquals(0, milena.expel("shop") + milena.expel("shop", "nobody"));
            assertEquals(0, milena.disconnect(1, "nobody"));
            assertTrue(milena.disconnect() > 0);
        }

        milena.pause(2);
        milena.resume(2);
        milena.kill(2);
        milena.start(2);
        assertRefused("already running", () -> milena.start(2));
        milena.stopNode(2);
        assertEquals(SENT, send(milena, Map.of()));
        milena.stop();
        assertRefused("has stopped", () -> milena.kill(1));
    }

    @Test
    @Milena(topics = "orders", acls = true, tls = true)
    void onlyTheAdminNeedsNoAcls(Cluster milena) throws Exception {
        assertTrue(Files.readString(milena.caFile()).contains("BEGIN CERTIFICATE"));
        assertEquals(SENT, send(milena, Map.of()));
        String login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=alice password=\"%s\";";
        var alice = Map.of("sasl.jaas.config", login.formatted(milena.users().get("alice")), "enable.idempotence", false);
        assertEquals("TopicAuthorizationException", send(milena, alice));
    }

    @Test
    @Milena(topics = "orders", topicConfigs = "orders:retention.ms=1", fastRetention = true, sasl = true)
    void aShortRetentionRemovesARecord(Cluster milena) throws Exception {
        assertEquals("SASL_PLAINTEXT", milena.clientConfig().get("security.protocol"));
        assertEquals(SENT, send(milena, Map.of()));
        var orders = new TopicPartition("orders", 0);
        try (Admin admin = Admin.create(milena.clientConfig())) {
            while (admin.listOffsets(Map.of(orders, OffsetSpec.earliest())).partitionResult(orders).get().offset() == 0) {
                Thread.sleep(100);
            }
        }
    }

    /** An annotation needs constant ports. These are below the range from which systems assign free ports. */
    @Test
    @Milena(port = 21_921, schemaRegistryPort = 21_931, dir = "target/kept")
    void portsAndTheDirectoryCanBeChosen(Cluster milena) {
        assertEquals("127.0.0.1:21921", milena.env().get("KAFKA_BOOTSTRAP_SERVERS"));
        assertEquals("http://127.0.0.1:21931", milena.schemaRegistryUrl());
        assertNull(milena.caFile());
        milena.stop();
        Path log = milena.nodes().get(0).log();
        assertTrue(log.startsWith(Path.of("target/kept").toAbsolutePath()) && Files.exists(log));
    }

    /** Sends one record. Returns {@link #SENT}, or the name of the exception. */
    private static String send(Cluster milena, Map<String, ?> config) throws InterruptedException {
        try (var producer = FaultsTest.producer(milena, config)) {
            producer.send(new ProducerRecord<>("orders", "value")).get();
            return SENT;
        } catch (ExecutionException error) {
            return error.getCause().getClass().getSimpleName();
        }
    }

    private static void assertRefused(String reason, Executable command) {
        String message = assertThrows(MilenaException.class, command).getMessage();
        assertTrue(message.contains(reason), message);
    }
}
