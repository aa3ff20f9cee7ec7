"""One TLS handshake with the JDK or with Ottla. The other side is OpenSSL, set up to present anything."""

import contextlib
import socket
import ssl
import subprocess
from dataclasses import dataclass
from pathlib import Path

import apache
import codec
import nodes


@dataclass
class Outcome:
    """`user` is None if the peer or the configuration was refused, and empty for an accepted server."""

    user: str | None
    reason: str = ""


def escaped(settings):
    return {key: str(value).replace("\\", "\\\\").replace("\n", "\\n") for key, value in settings.items()}


def properties(home, settings):
    (home / "tls.properties").write_text("".join(f"{key}={value}\n" for key, value in escaped(settings).items()))
    return home / "tls.properties"


def presenting(side, chain_file, version):
    context = ssl.SSLContext(side)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    context.set_ciphers("ECDHE:@SECLEVEL=0")
    context.load_cert_chain(chain_file)
    return context


def gets_data(listener, context):
    listener.settimeout(60)
    with listener.accept()[0] as plain, contextlib.suppress(ssl.SSLError, ConnectionError):
        plain.settimeout(60)
        context.num_tickets = 0
        with context.wrap_socket(plain, server_side=True) as connection:
            return bool(connection.recv(1))
    return False


class Jdk:
    def __init__(self):
        command = apache.java(str(Path(__file__).parents[1] / "apache/TlsPeer.java"))
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def send(self, *words):
        print(*words, sep="\t", file=self.process.stdin, flush=True)

    def answer(self):
        line = next(line for line in self.process.stdout if line.startswith(("ok\t", "error\t")))
        text = bytes.fromhex(line.partition("\t")[2]).decode()
        return Outcome(text) if line.startswith("ok") else Outcome(None, text)

    def serve(self, home, settings, client):
        self.send("serve", properties(home, settings))
        if (port := self.answer()).user is None:
            return port
        address = ("127.0.0.1", int(port.user))
        with contextlib.suppress(ssl.SSLError, ConnectionError), client.wrap_socket(socket.create_connection(address, 60)) as it:
            it.recv(1)
        return self.answer()

    def connect(self, home, settings, host, server):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.send("connect", properties(home, settings), host, listener.getsockname()[1])
            gets_data(listener, server)
        return self.answer()


class Ottla:
    def serve(self, home, settings, client):
        own = {"ssl.client.auth": "required", "delegation.token.secret.key": "key", "ottla.disk.reserve.bytes": "0"}
        node, port = nodes.Ottla(home / "node", own), nodes.free_port()
        node.format("--standalone", "--ignore-formatted", "-t", nodes.CLUSTER_ID)
        node.properties |= escaped(settings)
        node.properties["listeners"] += f",SSL://127.0.0.1:{port}"
        node.properties["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL"
        user = None
        try:
            node.start()
        except AssertionError:
            assert not node.is_running() and "ottla-broker: listener SSL:" in node.tail(), node.tail()
            return Outcome(None, node.tail())
        try:
            with client.wrap_socket(socket.create_connection(("127.0.0.1", port), 60)) as connection:
                # The response names the client.
                request = codec.encode("CreateDelegationToken", 2, 1, {"renewers": [], "max_lifetime_ms": -1}, "tls")
                user = codec.decode("CreateDelegationToken", 2, 1, nodes.exchange(connection, request))["principal_name"]
        except ssl.SSLError, ConnectionError:
            pass
        finally:
            node.stop()
        return Outcome(user, node.tail())

    def connect(self, home, settings, host, server):
        config = properties(home, settings | {"security.protocol": "SSL"})
        with socket.create_server(("127.0.0.1", 0)) as listener:
            options = ["--bootstrap-server", f"{host}:{listener.getsockname()[1]}", "--command-config", config, "--list"]
            with subprocess.Popen(
                ["kafka-topics", *options], executable=nodes.BINARY, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
            ) as tool:
                try:
                    return Outcome("") if gets_data(listener, server) else Outcome(None, tool.communicate(timeout=60)[0])
                finally:
                    tool.kill()
