"""Stands in for a server that is down, to learn who tries to connect."""
import contextlib
import socketserver
import struct
import threading
from collections.abc import Iterator

ENCRYPTION_REQUESTS = (80877103, 80877104)  # SSL and GSSAPI


class Doorman(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    databases: set[str]


class Visit(socketserver.StreamRequestHandler):
    """Reads the startup packet and hangs up."""
    server: Doorman

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError, struct.error):
            length, code = struct.unpack("!II", self.rfile.read(8))
            while code in ENCRYPTION_REQUESTS:
                self.wfile.write(b"N")
                length, code = struct.unpack("!II", self.rfile.read(8))
            words = self.rfile.read(length - 8).decode(errors="replace").split("\0")
            self.server.databases.add(dict(zip(words[::2], words[1::2])).get("database", ""))


@contextlib.contextmanager
def refusing(port: int) -> Iterator[set[str]]:
    """Yields the growing set of the databases that clients have asked for."""
    with Doorman(("127.0.0.1", port), Visit) as doorman:
        doorman.databases = set()
        threading.Thread(target=doorman.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield doorman.databases
        finally:
            doorman.shutdown()
