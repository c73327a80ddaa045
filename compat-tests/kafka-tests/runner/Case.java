package milena;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** The test case that is running. In one JVM, cases run one after the other. */
public final class Case {
    /** Why a case cannot judge Milena. */
    public enum Obstacle {
        /** The test looks into a Java object of the broker. */
        INSIDE,
        /** Milena does not start with the test's settings. */
        REFUSED
    }

    private static volatile Case current = new Case("none");

    final String name;
    final long startedAtMs = System.currentTimeMillis();
    volatile Obstacle obstacle;
    volatile String reason;

    private Case(String name) {
        this.name = name;
    }

    static void begin(String name) {
        current = new Case(name);
    }

    static Case current() {
        return current;
    }

    /** The directory for the files and logs of the nodes. */
    public static Path directory() throws IOException {
        return Files.createDirectories(Path.of("../cases", current.name).toAbsolutePath().normalize());
    }

    /** Notes the first obstacle, which becomes the verdict if the case fails. Returns an exception to throw. */
    public static RuntimeException giveUp(Obstacle obstacle, String reason) {
        Case running = current;
        if (running.obstacle == null) {
            running.reason = reason;
            running.obstacle = obstacle;
        }
        return new IllegalStateException(obstacle + " " + reason);
    }
}
