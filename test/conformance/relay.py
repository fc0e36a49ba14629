"""Stands between workers and their server, like a load balancer, and can fail like one."""
import contextlib
import selectors
import socket
import socketserver
import threading


class Relay(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, target: int) -> None:
        super().__init__(("127.0.0.1", 0), Link)
        self.port, self.target = self.server_address[1], target
        self.era = 0
        self.fatal: bytes | None = None     # the next answer that contains this breaks its connection instead
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.2,), daemon=True).start()

    def fall_silent(self) -> None:
        """The present connections stay open, and pass nothing on, not even their end. New ones work."""
        self.era += 1

    def server_close(self) -> None:
        self.closed.set()
        self.shutdown()
        super().server_close()


class Link(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.target)) as upstream:
            self.forward(self.request, upstream)

    def forward(self, client: socket.socket, upstream: socket.socket) -> None:
        relay, era = self.server, self.server.era
        selector = selectors.PollSelector()
        for source, sink in ((client, upstream), (upstream, client)):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            selector.register(source, selectors.EVENT_READ, sink)
        while True:
            for (source, _, _, sink), _ in selector.select():
                if era != relay.era:
                    relay.closed.wait()
                    return
                if not (data := source.recv(1 << 16)):
                    return
                if source is upstream and (fatal := relay.fatal) and fatal in data:
                    relay.fatal = None
                    return
                sink.sendall(data)
