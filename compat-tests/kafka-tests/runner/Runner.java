package milena;

import java.io.File;
import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.ClassSource;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs CLASS or CLASS#METHOD for each argument, and prints one line for each case: verdict, name, details. What the
 * tests print goes to the file `output`.
 *
 * <p>Several runners with the same arguments share the work. Their working directories have one parent, and the first
 * runner that creates an argument's file there runs that argument.
 */
public final class Runner implements TestExecutionListener {
    private static final PrintStream VERDICTS = System.out;
    private static int reported;

    public static void main(String[] arguments) throws IOException {
        PrintStream output = new PrintStream("output");
        System.setOut(output);
        System.setErr(output);
        Runtime.getRuntime().addShutdownHook(new Thread(Runner::killNodes));

        Launcher launcher = LauncherFactory.create();
        for (int index = 0; index < arguments.length; index++) {
            if (!new File("../taken", String.valueOf(index)).createNewFile()) {
                continue;
            }
            String argument = arguments[index];
            int before = reported;
            try {
                run(launcher, argument);
                if (reported == before) {
                    report("FAIL", argument, "no case has this name");
                }
            } catch (RuntimeException error) {
                error.printStackTrace();
                report("FAIL", argument, error.toString());
            }
            killNodes();
        }
        // Clients that a test has left open would keep the JVM alive.
        Runtime.getRuntime().halt(0);
    }

    private static void run(Launcher launcher, String argument) {
        String[] parts = (argument + "#*").split("#");
        PostDiscoveryFilter methods = test -> FilterResult.includedIf(
            !(test.getSource().orElse(null) instanceof MethodSource source)
                || Selection.matches(parts[1], source.getMethodName()));
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectClass(parts[0]))
            .filters(methods)
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.execution.timeout.default", "5m");
        launcher.execute(request.build(), new Runner());
    }

    private static void killNodes() {
        ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
    }

    /** `Class#method`, with `-N` for the Nth run of a method that has parameters. */
    static String nameOf(String className, String method, UniqueId id) {
        String last = id.getLastSegment().getValue();
        return withoutPackage(className) + "#" + method + (last.startsWith("#") ? "-" + last.substring(1) : "");
    }

    private static String nameOf(TestIdentifier test) {
        Object source = test.getSource().orElse(null);
        if (source instanceof MethodSource method) {
            return nameOf(method.getClassName(), method.getMethodName(), test.getUniqueIdObject());
        }
        return source instanceof ClassSource type ? withoutPackage(type.getClassName()) : "none";
    }

    private static String withoutPackage(String className) {
        return className.substring(className.lastIndexOf('.') + 1);
    }

    static void report(String verdict, String name, String details) {
        reported++;
        VERDICTS.printf("%s %s %.300s%n", verdict, name, details.replaceAll("\\s+", " "));
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        Case.begin(nameOf(test));
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Case ended = Case.current();
        String took = (System.currentTimeMillis() - ended.startedAtMs) / 1000 + "s";
        Throwable error = result.getThrowable().orElse(null);
        if (error == null) {
            if (test.isTest()) {
                report("PASS", nameOf(test), took);
            }
            return;
        }

        try (var trace = new PrintStream(Case.directory().resolve("trace").toFile())) {
            trace.println(test.getDisplayName());
            error.printStackTrace(trace);
        } catch (IOException unwritten) {
            throw new UncheckedIOException(unwritten);
        }
        if (ended.obstacle != null) {
            report(ended.obstacle.name(), nameOf(test), took + " " + ended.reason);
        } else {
            boolean isAborted = result.getStatus() == TestExecutionResult.Status.ABORTED;
            report(isAborted ? "SKIPPED" : "FAIL", nameOf(test), took + " " + error);
        }
    }
}
