#!/usr/bin/env python3
"""service.py PORT: an HTTP service to try the workers with. It prints each payment once, however often it is posted."""
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

seen: set[str] = set()


class Service(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        payment = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        key, valid = self.headers["Idempotency-Key"], payment["amount"] is not None
        if valid and key not in seen:
            seen.add(key)
            print(self.path, payment, self.headers.get("traceparent", ""), flush=True)
        self.send_response_only(204 if valid else 422)
        self.send_header("Connection", "close")
        self.end_headers()


HTTPServer(("127.0.0.1", int(sys.argv[1])), Service).serve_forever()
