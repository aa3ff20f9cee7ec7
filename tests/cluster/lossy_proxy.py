"""A proxy in front of a broker that can lose the response to a Produce request."""

import contextlib
import socket
import threading

from nodes import free_port, receive

PRODUCE = (0).to_bytes(2)


class LossyProxy:
    """Listens on `port` from the start, and forwards to `target` once that is set."""

    def __init__(self):
        self.port = free_port()
        self.target: tuple[str, int] | None = None
        # The request whose response was lost, with its size field.
        self.lost_request = b""
        self._loses_next = False
        self._is_down = False
        self._listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def lose_next_response(self) -> None:
        """The broker handles the next Produce request. Then all requests break their connection, until `heal`."""
        self.lost_request = b""
        self._loses_next = True

    def heal(self) -> None:
        self._is_down = False

    def close(self) -> None:
        shut_down(self._listener)

    def _accept(self) -> None:
        with contextlib.suppress(OSError), self._listener:
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._forward_requests, args=(client,), daemon=True).start()

    def _forward_requests(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self.target) as broker:
            threading.Thread(target=forward_responses, args=(broker, client), daemon=True).start()
            try:
                while (request := read_frame(client)) and not self._is_down:
                    if self._loses_next and request[4:6] == PRODUCE:
                        self._lose_response(request)
                        return
                    broker.sendall(request)
            finally:
                shut_down(broker)

    def _lose_response(self, request: bytes) -> None:
        self._loses_next = False
        self._is_down = True
        send_directly(self.target, request)
        self.lost_request = request


def send_directly(address: tuple[str, int], request: bytes) -> None:
    """Returns when the broker has responded."""
    with socket.create_connection(address, 60) as broker:
        broker.sendall(request)
        read_frame(broker)


def read_frame(connection: socket.socket) -> bytes:
    size = receive(connection, 4)
    return size + receive(connection, int.from_bytes(size))


def forward_responses(broker: socket.socket, client: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := broker.recv(1 << 16):
            client.sendall(data)
    shut_down(client)


def shut_down(connection: socket.socket) -> None:
    """Unlike closing, this wakes a thread that waits on the socket."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
