import java.util.Arrays;

import org.eclipse.jetty.util.component.AbstractLifeCycle;
import org.eclipse.jetty.util.thread.ShutdownThread;

/**
 * Runs a main class of Kafka Connect without Jetty's shutdown hook. Arguments: the class, and then its own.
 *
 * <p>At SIGTERM, the hooks of Connect and of Jetty both stop the REST server. If Jetty's hook comes while the server is
 * stopping, it destroys the server, which then never stops its thread pool. Connect's hook waits for that pool for ever,
 * whatever the broker does.
 */
public final class ConnectWorker {
    public static void main(String[] arguments) throws ReflectiveOperationException {
        // Jetty adds its hook only once.
        ShutdownThread.register(new AbstractLifeCycle() { });
        Runtime.getRuntime().removeShutdownHook(ShutdownThread.getInstance());

        String[] own = Arrays.copyOfRange(arguments, 1, arguments.length);
        Class.forName(arguments[0]).getMethod("main", String[].class).invoke(null, (Object) own);
    }
}
