package milena.junit;

import java.io.BufferedReader;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** A running {@code milena dev --json}. It exits when its input closes, so it never outlives this JVM. */
final class Launcher {
    private static final String STOPPED = "the cluster has stopped";

    private final Process process;
    private final BufferedReader responses;

    Launcher(List<String> options) {
        List<String> command = new ArrayList<>(List.of(Binary.path().toString(), "dev", "--json"));
        command.addAll(options);
        try {
            process = new ProcessBuilder(command).start();
        } catch (IOException error) {
            throw new MilenaException("cannot run " + command.get(0), error);
        }
        responses = process.inputReader(StandardCharsets.UTF_8);
    }

    /** Sends a command, and returns its response. */
    synchronized Json ask(Map<String, ?> command) {
        try {
            process.getOutputStream().write((Json.write(command) + "\n").getBytes(StandardCharsets.UTF_8));
            process.getOutputStream().flush();
        } catch (IOException error) {
            throw new MilenaException(STOPPED, error);
        }

        Json response = read();
        if (response.get("error").text() != null) {
            throw new MilenaException(response.get("error").text());
        }
        return response;
    }

    /** Reads the next line. If the launcher has exited, the exception has its error output. */
    synchronized Json read() {
        try {
            String line = responses.readLine();
            if (line != null) {
                return Json.parse(line);
            }
            String errors = new String(process.getErrorStream().readAllBytes(), StandardCharsets.UTF_8).strip();
            throw new MilenaException(errors.isEmpty() ? STOPPED : errors);
        } catch (IOException error) {
            throw new MilenaException(STOPPED, error);
        }
    }

    /** Sends SIGTERM, and waits for the exit. A test's timeout does not interrupt the wait. */
    void stop() {
        // Process.destroy would also close the pipes, which another thread may be reading.
        process.toHandle().destroy();

        // Process.onExit needs a thread of the common pool, and the code under test may occupy all of them.
        boolean wasInterrupted = false;
        while (process.isAlive()) {
            try {
                process.waitFor();
            } catch (InterruptedException interrupt) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
