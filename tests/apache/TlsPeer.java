import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.HexFormat;
import java.util.Properties;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;
import javax.net.ssl.SSLSocket;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;
import org.apache.kafka.common.utils.Utils;

/** The JDK's TLS, configured by Kafka's classes. Answers each line of tab-separated words with "ok" or "error" and hex text. */
public class TlsPeer {
    public static void main(String[] arguments) throws Exception {
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split("\t", -1);
            try {
                answer("ok", switch (words[0]) {
                    case "serve" -> serve(Utils.loadProps(words[1]));
                    case "connect" -> connect(Utils.loadProps(words[1]), words[2], Integer.parseInt(words[3]));
                    default -> store(words[1], words[2], words[3], words[4], words[5], words[6]);
                });
            } catch (Exception error) {
                answer("error", error + ", " + error.getCause());
            }
        }
    }

    static void answer(String verdict, String text) {
        System.out.println(verdict + "\t" + HexFormat.of().formatHex(text.getBytes(StandardCharsets.UTF_8)));
    }

    static SSLContext context(Properties properties) {
        var factory = new DefaultSslEngineFactory();
        factory.configure(new ConfigDef().withClientSslSupport().parse(properties));
        return factory.sslContext();
    }

    /** First answers with its port, then with the name of one client. */
    static String serve(Properties properties) throws Exception {
        var mapper = SslPrincipalMapper.fromRules(properties.getProperty("ssl.principal.mapping.rules"));
        var factory = context(properties).getServerSocketFactory();
        try (var server = (SSLServerSocket) factory.createServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            server.setNeedClientAuth(true);
            server.setSoTimeout(30_000);
            answer("ok", "" + server.getLocalPort());
            try (var socket = (SSLSocket) server.accept()) {
                socket.startHandshake();
                return mapper.getName(socket.getSession().getPeerPrincipal().getName());
            }
        }
    }

    static String connect(Properties properties, String host, int port) throws Exception {
        try (var socket = (SSLSocket) context(properties).getSocketFactory().createSocket(host, port)) {
            var parameters = socket.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm(properties.getProperty("ssl.endpoint.identification.algorithm", "https"));
            socket.setSSLParameters(parameters);
            socket.getOutputStream().write(0);
            return "";
        }
    }

    /** Writes what keytool would, from a PEM file with a key and one with trusted certificates. Either may be empty. */
    static String store(String file, String type, String password, String keyPassword, String key, String trusted) throws Exception {
        var store = KeyStore.getInstance(type);
        store.load(null, null);
        if (!key.isEmpty()) {
            var factory = new DefaultSslEngineFactory();
            var settings = java.util.Map.of("ssl.keystore.type", "PEM", "ssl.keystore.location", key);
            factory.configure(new ConfigDef().withClientSslSupport().parse(settings));
            var source = factory.keystore();
            var alias = source.aliases().nextElement();
            store.setKeyEntry("key", source.getKey(alias, null), keyPassword.toCharArray(), source.getCertificateChain(alias));
        }
        if (!trusted.isEmpty()) {
            try (var input = Files.newInputStream(Path.of(trusted))) {
                for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(input)) {
                    store.setCertificateEntry("trusted-" + store.size(), certificate);
                }
            }
        }
        try (var output = new FileOutputStream(file)) {
            store.store(output, password.toCharArray());
        }
        return "";
    }
}
