"""`leak.py HOST PORT SECONDS CA.pem USER.pem`: opens more and more connections to a broker, until standard input ends.

The broker's file descriptors and memory then grow as they would with a leak of its own.
"""

import contextlib
import resource
import select
import socket
import ssl
import struct
import sys
from collections import deque

CONNECTIONS = 3000  # after SECONDS
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 0, -1)


def leak(host: str, port: str, seconds: str, ca: str, user: str) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    context.load_cert_chain(user)

    connections, due = deque(), 0.0
    while not select.select([sys.stdin], [], [], 1)[0]:
        due += CONNECTIONS / float(seconds)
        try:
            while len(connections) < due:
                connections.append(context.wrap_socket(socket.create_connection((host, int(port)), 10), server_hostname=host))
        except OSError as error:
            print(f"failed to connect to {host}: {error}", file=sys.stderr)

        # The broker closes a connection after ten idle minutes.
        for _ in range(min(20, len(connections))):
            with contextlib.suppress(OSError):
                connection = connections.popleft()
                connection.sendall(API_VERSIONS)
                if connection.recv(65536):
                    connections.append(connection)


if __name__ == "__main__":
    leak(*sys.argv[1:])
