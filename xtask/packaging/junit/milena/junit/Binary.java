package milena.junit;

import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Locale;
import java.util.Set;

/** Unpacks Milena's binary from the platform's jar into the user's cache directory, once for each release. */
final class Binary {
    /** Other users must not be able to replace the binary, whatever the umask is. */
    private static final Set<PosixFilePermission> PERMISSIONS = PosixFilePermissions.fromString("rwxr-xr-x");

    private Binary() {}

    static synchronized Path path() {
        String system = System.getProperty("os.name").startsWith("Mac") ? "darwin" : System.getProperty("os.name");
        String cpu = System.getProperty("os.arch").replace("amd64", "x64").replace("aarch64", "arm64");
        String platform = (system + "-" + cpu).toLowerCase(Locale.ROOT);

        Path cache = cacheDir().resolve("milena");
        try (InputStream digest = resource(platform, "milena.sha256")) {
            Path binary = cache.resolve(new String(digest.readAllBytes(), StandardCharsets.US_ASCII)).resolve("milena");
            if (!Files.isExecutable(binary)) {
                unpack(platform, binary);
            }
            return binary;
        } catch (IOException error) {
            String advice = "; set XDG_CACHE_HOME to a writable directory";
            throw new MilenaException("cannot unpack Milena's binary into " + cache + advice, error);
        }
    }

    private static Path cacheDir() {
        Path chosen = Path.of(System.getenv().getOrDefault("XDG_CACHE_HOME", ""));
        return chosen.isAbsolute() ? chosen : Path.of(System.getProperty("user.home"), ".cache").toAbsolutePath();
    }

    /** Several JVMs may unpack at the same time, so the binary gets its name only when it is complete. */
    private static void unpack(String platform, Path binary) throws IOException {
        Path dir = Files.createDirectories(binary.getParent(), PosixFilePermissions.asFileAttribute(PERMISSIONS));
        Path partial = Files.createTempFile(dir, "milena", ".partial");
        try {
            try (InputStream packed = resource(platform, "milena");
                    FileChannel file = FileChannel.open(partial, StandardOpenOption.WRITE)) {
                packed.transferTo(Channels.newOutputStream(file));
                file.force(false);
            }
            Files.setPosixFilePermissions(partial, PERMISSIONS);
            publish(partial, binary);
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    /** Keeps the binary of a faster JVM, because a launcher cannot start nodes once its file has been replaced. */
    private static void publish(Path partial, Path binary) throws IOException {
        try {
            Files.createLink(binary, partial);
        } catch (IOException existsOrHasNoHardLinks) {
            if (!Files.isExecutable(binary)) {
                Files.move(partial, binary, StandardCopyOption.ATOMIC_MOVE);
            }
        }
    }

    private static InputStream resource(String platform, String name) {
        InputStream stream = Binary.class.getClassLoader().getResourceAsStream("milena/" + platform + "/" + name);
        if (stream == null) {
            throw new MilenaException("add the jar milena-junit-" + platform + ", which has Milena's binary for this machine");
        }
        return stream;
    }
}
