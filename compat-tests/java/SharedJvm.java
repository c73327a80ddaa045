import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationTargetException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.StringJoiner;
import javax.tools.JavaCompiler;
import javax.tools.ToolProvider;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs main methods one after the other in one JVM, because starting a JVM costs more than most of them do. One line in:
 * "tool CLASS" for a tool of Kafka or "client JARS PROGRAMS" for the first of these programs with a release of Kafka's
 * Java client, then standard input and arguments. One line out: exit code, standard output, standard error. All words but
 * the first are base64.
 */
public class SharedJvm {
    /** Directory with the programs' sources. */
    private static Path sources;

    private static ByteArrayOutputStream out;
    private static ByteArrayOutputStream err;
    /** How the program ended, if it did not return. What it does afterwards happens in no process of its own. */
    private static Ended ended;

    private record Ended(int code, byte[] out, byte[] err) {}

    private static final class Exited extends RuntimeException {
        final int code;

        Exited(int code) {
            super(null, null, false, false);
            this.code = code;
        }
    }

    public static void main(String[] settings) throws Exception {
        sources = Path.of(settings[0]);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream answers = System.out;
        Exit.setExitProcedure((code, message) -> exit(code));
        Exit.setHaltProcedure((code, message) -> exit(code));
        List<Runnable> hooks = new ArrayList<>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            for (int i = 1; i < words.length; i++) {
                words[i] = decode(words[i]);
            }
            boolean isTool = words[0].equals("tool");
            int input = isTool ? 2 : 3;
            String[] arguments = Arrays.copyOfRange(words, input + 1, words.length);
            out = new ByteArrayOutputStream();
            err = new ByteArrayOutputStream();
            ended = null;
            System.setIn(new ByteArrayInputStream(words[input].getBytes(StandardCharsets.UTF_8)));
            System.setOut(new PrintStream(out, true, "UTF-8"));
            System.setErr(new PrintStream(err, true, "UTF-8"));
            int code = isTool ? runTool(words[1], arguments) : runClient(words[1], words[2].split(","), arguments);
            if (ended != null) {
                code = ended.code;
                out.reset();
                out.write(ended.out);
                err.reset();
                err.write(ended.err);
            }
            for (Runnable hook : hooks) {
                try {
                    hook.run();
                } catch (Exited exited) {
                    // The tool has ended already.
                }
            }
            hooks.clear();
            System.out.flush();
            System.err.flush();
            answers.println(code + " " + encode(out) + " " + encode(err));
            answers.flush();
        }
    }

    /** A program may catch what ends it, and go on. */
    private static void exit(int code) {
        if (ended == null) {
            System.out.flush();
            System.err.flush();
            ended = new Ended(code, out.toByteArray(), err.toByteArray());
        }
        throw new Exited(code);
    }

    private static int runTool(String name, String[] arguments) {
        try {
            Class<?> tool = Class.forName(name);
            forget(tool, "messageCount");
            return run(tool, arguments);
        } catch (ReflectiveOperationException e) {
            System.err.println(e);
            return 127;
        }
    }

    /** Each run has classes of its own, those of Kafka's client too: it finds no counter that another one has moved. */
    private static int runClient(String jars, String[] programs, String[] arguments) throws IOException {
        Path classes = Files.createTempDirectory("compat-classes-");
        List<URL> places = new ArrayList<>(List.of(classes.toUri().toURL()));
        StringJoiner path = new StringJoiner(File.pathSeparator);
        for (File jar : new File(jars).listFiles()) {
            places.add(jar.toURI().toURL());
            path.add(jar.getPath());
        }
        List<String> options = new ArrayList<>(List.of("-nowarn", "-cp", path.toString(), "-d", classes.toString()));
        for (String program : programs) {
            options.add(sources.resolve(program + ".java").toString());
        }
        JavaCompiler compiler = ToolProvider.getSystemJavaCompiler();
        Thread thread = Thread.currentThread();
        ClassLoader before = thread.getContextClassLoader();
        ClassLoader platform = ClassLoader.getPlatformClassLoader();
        try (URLClassLoader loader = new URLClassLoader(places.toArray(new URL[0]), platform)) {
            if (compiler.run(null, System.err, System.err, options.toArray(new String[0])) != 0) {
                return 1;
            }
            thread.setContextClassLoader(loader);
            return run(loader.loadClass(programs[0]), arguments);
        } catch (ReflectiveOperationException e) {
            System.err.println(e);
            return 127;
        } finally {
            thread.setContextClassLoader(before);
            for (File file : classes.toFile().listFiles()) {
                file.delete();
            }
            Files.delete(classes);
        }
    }

    private static int run(Class<?> program, String[] arguments) throws ReflectiveOperationException {
        try {
            program.getMethod("main", String[].class).invoke(null, (Object) arguments);
            return 0;
        } catch (InvocationTargetException thrown) {
            Throwable cause = thrown.getCause();
            if (cause instanceof Exited) {
                return ((Exited) cause).code;
            }
            StringWriter text = new StringWriter();
            cause.printStackTrace(new PrintWriter(text));
            System.err.print(text);
            return 1;
        }
    }

    /** The console consumer counts in a static field. */
    private static void forget(Class<?> tool, String counter) throws ReflectiveOperationException {
        for (Field field : tool.getDeclaredFields()) {
            if (field.getName().equals(counter)) {
                field.setAccessible(true);
                field.setInt(null, 0);
            }
        }
    }

    private static String decode(String word) {
        return new String(Base64.getDecoder().decode(word), StandardCharsets.UTF_8);
    }

    private static String encode(ByteArrayOutputStream bytes) {
        return Base64.getEncoder().encodeToString(bytes.toByteArray());
    }
}
