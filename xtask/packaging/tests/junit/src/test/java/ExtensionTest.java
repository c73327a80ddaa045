import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.File;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import milena.junit.Cluster;
import milena.junit.Milena;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

/** Runs the nested classes with JUnit, and checks their clusters and their failures. */
@Timeout(300)
class ExtensionTest {
    private static final String CLASS_PATH = System.getProperty("java.class.path");
    private static final String CACHE = System.getenv("XDG_CACHE_HOME");
    private static final List<Cluster> SEEN = new ArrayList<>();

    @Milena
    static class Fresh {
        @BeforeEach
        void before(Cluster milena) {
            SEEN.add(milena);
        }

        @Nested
        class Inner {
            @RepeatedTest(2)
            void test(Cluster milena) {
                assertSame(SEEN.get(SEEN.size() - 1), milena);
            }
        }
    }

    @Test
    void eachTestHasItsOwnCluster() {
        assertEquals(List.of(), failures(Fresh.class));
        assertEquals(2, SEEN.stream().distinct().count());
        SEEN.forEach(milena -> assertFalse(Files.exists(milena.nodes().get(0).log())));
    }

    @Milena(bootstrapServersProperty = "orders.servers")
    @TestInstance(TestInstance.Lifecycle.PER_CLASS)
    static class Shared {
        private final String servers = System.getProperty("orders.servers");

        @Test
        void test(Cluster milena) {
            assertEquals(milena.bootstrapServers(), servers);
            SEEN.add(milena);
        }
    }

    static class Inherits extends Shared {}

    @Milena(bootstrapServersProperty = "orders.servers", topics = "orders")
    static class Conflicts extends Shared {}

    @Milena(bootstrapServersProperty = "other.servers", topics = "orders")
    static class OtherProperty {
        @Test
        void test(Cluster milena) {
            assertEquals(milena.bootstrapServers(), System.getProperty("other.servers"));
        }
    }

    @Test
    void equalAnnotationsShareAClusterAndItsProperty() {
        assertEquals(List.of(), failures(Shared.class, Inherits.class, OtherProperty.class));
        assertSame(SEEN.get(0), SEEN.get(1));
        assertContains("or another bootstrapServersProperty", failures(Conflicts.class).get(0).toString());
    }

    @Milena
    static class Fails {
        @Test
        void test() {
            fail();
        }
    }

    @Milena(shared = true)
    static class FailsFirst extends Fails {
        @BeforeAll
        static void before(Cluster milena) {
            fail();
        }
    }

    @Milena(shared = true)
    static class FailsShared extends Fails {}

    @Milena(shared = true)
    static class FailsInConstructor extends Fails {
        FailsInConstructor(Cluster milena) {
            fail();
        }
    }

    static class FailsDynamically {
        @TestFactory
        @Milena(nodes = 3)
        DynamicTest tests() {
            return DynamicTest.dynamicTest("fails", () -> fail());
        }
    }

    @Test
    void aFailureHasTheLogsWhichAreKept() {
        List<Throwable> failures =
                failures(Fails.class, FailsFirst.class, FailsShared.class, FailsInConstructor.class, FailsDynamically.class);
        assertEquals(List.of(1, 1, 1, 1, 1), failures.stream().map(failure -> failure.getSuppressed().length).toList());
        for (Throwable failure : failures) {
            String logs = failure.getSuppressed()[0].getMessage();
            assertContains("Bootstrap server", logs);
            assertTrue(Files.exists(Path.of(Pattern.compile("/\\S*\\.log").matcher(logs).results().findFirst().get().group())));
        }
    }

    @Milena(overrides = "num.partition=3")
    static class Misspelt extends Fails {}

    @Milena
    static class NotShared extends FailsFirst {}

    @Test
    void aWrongOptionFailsAtOnce() {
        assertContains("did you mean num.partitions", failures(Misspelt.class).get(0).toString());
        assertContains("needs @Milena(shared = true)", failures(NotShared.class).get(0).toString());
    }

    static class OnlyOnMethod {
        OnlyOnMethod(Cluster milena) {}

        @Test
        @Milena
        void test() {}
    }

    @Test
    void aConstructorNeedsASharedClusterOnItsClass() {
        assertContains("needs @Milena(shared = true)", failures(OnlyOnMethod.class).get(0).toString());
    }

    static class PropertyOnMethod {
        @Test
        @Milena(bootstrapServersProperty = "late.servers")
        void test() {}
    }

    /** Spring created its context before the property was set, so the test used the broker of the application's config. */
    @Test
    void aPropertyOnAMethodIsRefused() {
        assertContains("on the class", failures(PropertyOnMethod.class).toString());
    }

    /** A program that stops a cluster while all threads of the common pool are busy, as with consumers in loops. */
    static class BusyPool {
        public static void main(String[] arguments) {
            Cluster milena = new Cluster();
            for (int i = 0; i < ForkJoinPool.getCommonPoolParallelism(); i++) {
                ForkJoinPool.commonPool().execute(new Semaphore(0)::acquireUninterruptibly);
            }
            Thread.currentThread().interrupt();
            milena.stop();
            assertTrue(Thread.interrupted());
            assertFalse(Files.exists(milena.nodes().get(0).log()));
        }
    }

    @Test
    void aClusterStopsDespiteABusyPoolAndAnInterrupt() throws Exception {
        assertSucceeds(java(BusyPool.class, CLASS_PATH, CACHE).start());
    }

    /** A program that starts a cluster, and restarts its node when standard input ends. */
    static class Restarts {
        public static void main(String[] arguments) throws Exception {
            try (Cluster milena = new Cluster()) {
                System.out.println("started");
                System.in.readAllBytes();
                milena.kill(1);
                milena.start(1);
            }
        }
    }

    /** Each JVM replaced the binary, and a launcher whose file is gone cannot start a node. */
    @Test
    void severalJvmsUnpackTheBinaryAtOnce(@TempDir Path cache) throws Exception {
        ProcessBuilder builder = java(Restarts.class, CLASS_PATH, cache.toString());
        builder.command().addAll(0, List.of("sh", "-c", "umask 0 && exec \"$@\"", "sh"));
        List<Process> programs = List.of(builder.start(), builder.start(), builder.start());
        try {
            for (Process program : programs) {
                assertEquals("started", program.inputReader().readLine());
            }
            for (Process program : programs) {
                assertSucceeds(program);
            }
        } finally {
            programs.forEach(Process::destroyForcibly);
        }

        // Two directories and the binary, which other users cannot change.
        List<String> permissions = new ArrayList<>();
        try (Stream<Path> paths = Files.walk(cache.resolve("milena"))) {
            for (Path path : paths.toList()) {
                permissions.add(PosixFilePermissions.toString(Files.getPosixFilePermissions(path)));
            }
        }
        assertEquals(List.of("rwxr-xr-x", "rwxr-xr-x", "rwxr-xr-x"), permissions);
    }

    /** A program that starts a cluster, and never stops it. */
    static class Program {
        public static void main(String[] arguments) {
            System.out.print(new Cluster().nodes().get(0).log());
        }
    }

    @Test
    void aClusterEndsWithItsJvmAndAMissingBinaryIsExplained() throws Exception {
        String withoutBinary = Stream.of(CLASS_PATH.split(File.pathSeparator))
                .filter(jar -> !jar.matches(".*milena-junit-(linux|darwin).*"))
                .collect(Collectors.joining(File.pathSeparator));
        assertContains("add the jar milena-junit-", runProgram(withoutBinary, CACHE));
        assertContains("set XDG_CACHE_HOME", runProgram(CLASS_PATH, Path.of("pom.xml").toAbsolutePath().toString()));

        Path log = Path.of(runProgram(CLASS_PATH, CACHE));
        assertTrue(log.endsWith("node-1.log"), log.toString());
        while (Files.exists(log.getParent())) {
            Thread.sleep(100);
        }
    }

    private static String runProgram(String classPath, String cache) throws Exception {
        return new String(java(Program.class, classPath, cache).start().getInputStream().readAllBytes(), StandardCharsets.UTF_8);
    }

    private static ProcessBuilder java(Class<?> program, String classPath, String cache) {
        String java = System.getProperty("java.home") + "/bin/java";
        // With fewer than three processors, a CompletableFuture does not use the common pool.
        var builder = new ProcessBuilder(java, "-XX:ActiveProcessorCount=4", "-cp", classPath, program.getName());
        builder.environment().put("XDG_CACHE_HOME", cache);
        builder.environment().remove("JAVA_TOOL_OPTIONS");
        return builder.redirectErrorStream(true);
    }

    private static void assertSucceeds(Process program) throws Exception {
        try {
            program.getOutputStream().close();
            assertTrue(program.waitFor(60, TimeUnit.SECONDS), "the program hangs");
            assertEquals(0, program.exitValue(), program.inputReader().lines().collect(Collectors.joining("\n")));
        } finally {
            program.destroyForcibly();
        }
    }

    private static List<Throwable> failures(Class<?>... classes) {
        SEEN.clear();
        var selectors = Stream.of(classes).map(DiscoverySelectors::selectClass).toList();
        var listener = new SummaryGeneratingListener();
        LauncherFactory.create().execute(LauncherDiscoveryRequestBuilder.request().selectors(selectors).build(), listener);
        return listener.getSummary().getFailures().stream().map(failure -> failure.getException()).toList();
    }

    private static void assertContains(String part, String text) {
        assertTrue(text.contains(part), text);
    }
}
