import java.io.ByteArrayInputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.security.*;
import java.security.cert.*;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.*;
import java.util.concurrent.Callable;
import javax.net.ssl.*;
import org.apache.kafka.common.config.*;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;

/**
 * Writes the verdicts into chains.txt and stores.txt of the folder that its argument names. Kafka's own
 * DefaultSslEngineFactory judges each chain in handshakes of TLS 1.3 and 1.2, as a listener with
 * ssl.client.auth=required and as a client. A verdict is `ok` or `refused: reason`.
 */
public class Verdicts {
    static final Map<String, String> PARTS = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        Path folder = Path.of(arguments[0]);
        for (String part : Files.readString(folder.resolve("parts.pem")).substring(2).split("\n# ")) {
            String[] nameAndText = part.split("\n", 2);
            PARTS.put(nameAndText[0], nameAndText[1] + "\n");
        }

        List<String> lines = new ArrayList<>();
        for (String line : Files.readAllLines(folder.resolve("chains.txt"))) {
            String[] fields = Arrays.copyOf(line.split("\\|"), 5);
            String host = fields[1], key = fields[2], chain = fields[3];
            Map<String, String> trust = Map.of("ssl.truststore.type", "PEM", "ssl.truststore.certificates", text(fields[4]));
            lines.add(String.join("|", fields) + "|" + verdict(() -> judgeClient(trust, key, chain))
                + "|" + verdict(() -> judgeServer(trust, key, chain, host)));
        }
        Files.write(folder.resolve("chains.txt"), lines);

        lines.clear();
        for (String line : Files.readAllLines(folder.resolve("stores.txt"))) {
            String file = line.split("\\|")[0], use = line.split("\\|")[1], prefix = "ssl." + use;
            String type = file.substring(file.lastIndexOf('.') + 1).toUpperCase().replace("P12", "PKCS12");
            Map<String, String> keys = new HashMap<>();
            keys.put(prefix + ".type", type);
            keys.put(prefix + ".location", folder.resolve("stores").resolve(file).toString());
            if (!type.equals("PEM")) keys.put(prefix + ".password", "store-secret");
            if (file.startsWith("key-")) keys.put("ssl.key.password", "store-secret");
            String verdict = verdict(() -> use.equals("keystore") ? kafka(keys) : judgeClient(keys, "p256", "version-1"));
            lines.add(file + "|" + use + "|" + verdict.replace(folder + "/", ""));
        }
        Files.write(folder.resolve("stores.txt"), lines);
    }

    static String verdict(Callable<?> attempt) {
        try {
            attempt.call();
            return "ok";
        } catch (Exception error) {
            Throwable cause = error;
            while (cause.getCause() != null) cause = cause.getCause();
            return "refused: " + String.valueOf(cause.getMessage()).lines().findFirst().orElse("").replace('|', ' ');
        }
    }

    static Void judgeClient(Map<String, String> trust, String key, String chain) throws Exception {
        Map<String, String> keys = new HashMap<>(trust);
        keys.putAll(Map.of("ssl.client.auth", "required", "ssl.keystore.type", "PEM", "ssl.keystore.key", text("p256"),
            "ssl.keystore.certificate.chain", text("plain")));
        DefaultSslEngineFactory kafka = kafka(keys);
        for (String protocol : List.of("TLSv1.3", "TLSv1.2")) {
            handshake(showing(key, chain, protocol, true), kafka.createServerSslEngine("peer", 1));
        }
        return null;
    }

    static Void judgeServer(Map<String, String> trust, String key, String chain, String host) throws Exception {
        DefaultSslEngineFactory kafka = kafka(trust);
        for (String protocol : List.of("TLSv1.3", "TLSv1.2")) {
            SSLEngine client = kafka.createClientSslEngine(host.isEmpty() ? "peer" : host, 1, host.isEmpty() ? "" : "https");
            handshake(client, showing(key, chain, protocol, false));
        }
        return null;
    }

    static DefaultSslEngineFactory kafka(Map<String, String> keys) {
        Map<String, Object> values = new HashMap<>(new AbstractConfig(new ConfigDef().withClientSslSupport(), keys, false).values());
        values.put("ssl.client.auth", keys.get("ssl.client.auth"));
        DefaultSslEngineFactory factory = new DefaultSslEngineFactory();
        factory.configure(values);
        return factory;
    }

    /** Passes records in memory until neither side makes progress. */
    static void handshake(SSLEngine client, SSLEngine server) throws Exception {
        ByteBuffer up = ByteBuffer.allocate(1 << 16), down = ByteBuffer.allocate(1 << 16);
        client.beginHandshake();
        server.beginHandshake();
        while (step(client, down, up) | step(server, up, down)) {}
        for (SSLEngine engine : List.of(client, server)) {
            if (engine.getHandshakeStatus() != SSLEngineResult.HandshakeStatus.NOT_HANDSHAKING) throw new AssertionError("stuck");
        }
    }

    static boolean step(SSLEngine engine, ByteBuffer input, ByteBuffer output) throws Exception {
        int bytes = engine.unwrap(input.flip(), ByteBuffer.allocate(1 << 15)).bytesConsumed();
        input.compact();
        for (Runnable task; (task = engine.getDelegatedTask()) != null; ) task.run();
        return bytes + engine.wrap(ByteBuffer.allocate(0), output).bytesProduced() > 0;
    }

    /** The other end: it shows the chain as it is, whichever authorities are asked for, and judges nothing. */
    static SSLEngine showing(String keyName, String chainNames, String protocol, boolean isClient) throws Exception {
        List<X509Certificate> chain = new ArrayList<>();
        for (String name : chainNames.split(" ")) {
            var bytes = new ByteArrayInputStream(text(name).getBytes());
            chain.add((X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(bytes));
        }
        String algorithm = chain.get(0).getPublicKey().getAlgorithm();
        byte[] encoded = Base64.getMimeDecoder().decode(text(keyName).replaceAll("-----.*-----", ""));
        PrivateKey key = KeyFactory.getInstance(algorithm).generatePrivate(new PKCS8EncodedKeySpec(encoded));
        KeyManager keys = new X509ExtendedKeyManager() {
            public String chooseEngineClientAlias(String[] types, Principal[] issuers, SSLEngine engine) {
                return List.of(types).contains(algorithm) ? "it" : null;
            }
            public String chooseEngineServerAlias(String type, Principal[] issuers, SSLEngine engine) {
                return type.equals(algorithm) ? "it" : null;
            }
            public X509Certificate[] getCertificateChain(String alias) { return chain.toArray(X509Certificate[]::new); }
            public PrivateKey getPrivateKey(String alias) { return key; }
            public String[] getClientAliases(String type, Principal[] issuers) { return null; }
            public String[] getServerAliases(String type, Principal[] issuers) { return null; }
            public String chooseClientAlias(String[] types, Principal[] issuers, Socket socket) { return null; }
            public String chooseServerAlias(String type, Principal[] issuers, Socket socket) { return null; }
        };
        TrustManager anybody = new X509TrustManager() {
            public void checkClientTrusted(X509Certificate[] shown, String type) {}
            public void checkServerTrusted(X509Certificate[] shown, String type) {}
            public X509Certificate[] getAcceptedIssuers() { return new X509Certificate[0]; }
        };
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(new KeyManager[] {keys}, new TrustManager[] {anybody}, null);
        SSLEngine engine = context.createSSLEngine();
        engine.setUseClientMode(isClient);
        engine.setEnabledProtocols(new String[] {protocol});
        return engine;
    }

    static String text(String names) {
        return String.join("", Arrays.stream(names.split(" ")).map(name -> Objects.requireNonNull(PARTS.get(name), name)).toList());
    }
}
