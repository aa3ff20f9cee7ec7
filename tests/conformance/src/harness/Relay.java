package harness;

import java.io.*;
import java.net.*;

/** Accepts plaintext connections on loopback and passes each on after a SASL/PLAIN login. */
final class Relay implements Closeable {
    private final ServerSocket server;

    Relay(int port, int target, String user) throws IOException {
        server = new ServerSocket(port, 50, InetAddress.getLoopbackAddress());
        spawn(
                () -> {
                    while (true) {
                        Socket client = server.accept();
                        spawn(
                                () -> {
                                    try (client;
                                            Socket broker = new Socket("localhost", target)) {
                                        client.setTcpNoDelay(true);
                                        broker.setTcpNoDelay(true);
                                        call(broker, 17, 1, "\0\5PLAIN");
                                        String token = "\0" + user + "\0test";
                                        call(
                                                broker,
                                                36,
                                                0,
                                                "\0\0\0" + (char) token.length() + token);
                                        spawn(
                                                () -> {
                                                    try (client;
                                                            broker) {
                                                        client.getInputStream()
                                                                .transferTo(
                                                                        broker.getOutputStream());
                                                    }
                                                });
                                        broker.getInputStream()
                                                .transferTo(client.getOutputStream());
                                    }
                                });
                    }
                });
    }

    private static void call(Socket socket, int api, int version, String body) throws IOException {
        socket.getOutputStream()
                .write(
                        java.nio.ByteBuffer.allocate(14 + body.length())
                                .putInt(10 + body.length())
                                .putShort((short) api)
                                .putShort((short) version)
                                .putInt(0)
                                .putShort((short) 0)
                                .put(body.getBytes())
                                .array());
        DataInputStream in = new DataInputStream(socket.getInputStream());
        in.readNBytes(in.readInt());
    }

    private interface Io {
        void run() throws IOException;
    }

    private static void spawn(Io io) {
        Thread thread =
                new Thread(
                        () -> {
                            try {
                                io.run();
                            } catch (IOException closed) {
                            }
                        },
                        "relay");
        thread.setDaemon(true);
        thread.start();
    }

    public void close() throws IOException {
        server.close();
    }
}
