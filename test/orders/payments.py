"""A mock payment service on the loopback. It keeps its own books, which no rollback or crash undoes."""
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from plans import Order


class Request(BaseHTTPRequestHandler):
    """POST /charge/ORDER/KEY takes the money once for each key. POST /refund/ORDER/KEY returns it, or voids the key."""

    server: "Payments"

    def do_POST(self) -> None:
        _, step, order, key = self.path.split("/")
        body = b'{"message": "as planned"}'
        self.send_response(self.server.book(step, int(order), key))
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Payments(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, orders: list[Order]) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.address = f"http://127.0.0.1:{self.server_port}"
        self.troubles = {(order.id, step): iter(order.troubles[step]) for order in orders for step in order.troubles}
        self.books: dict[int, dict[str, str]] = {order.id: {} for order in orders}  # the state of each key
        self.lock = threading.Lock()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def book(self, step: str, order: int, key: str) -> int:
        """Returns the status."""
        with self.lock:
            outcome, book = next(self.troubles[order, step], "ok"), self.books[order]
            if outcome in ("ok", "late error"):
                if step == "charge":
                    book.setdefault(key, "taken")
                elif book.setdefault(key, "void") == "taken":
                    book[key] = "returned"
            return {"ok": 200, "declined": 402}.get(outcome, 503)

    def handle_error(self, *_: object) -> None:
        """A worker was killed before it had read the answer."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()
