"""queen_work.py url|program CONCURRENCY: `queen work`, or a loop by hand. See ../interfaces/program.py."""
import http.client
import json
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg

FEATURE, TO_URL = os.environ["FEATURE"], sys.argv[1] == "url"
ITEMS = Path(f"{os.environ['BYTES']}.json").read_text()
NAMES = [f"job {n}" for n in range(19)]
PROGRAM = ["dd", "of=handled", "bs=200k", "iflag=fullblock", "oflag=append", "conv=notrunc", "status=none"]
TAKE = "SELECT message_id, receipt, message::text FROM queen.dequeue_many('q', 10, NULL, '1 s', %s, %s)"
POP = ("SELECT lease, unnest(messages)::text"
       " FROM queen.pop_many('events', 'g', max_partitions => 10, wait => '1 s', ack => %s)")


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        with open("handled", "ab") as handled:
            handled.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")


def work_by_hand(port: int) -> None:
    endpoint = http.client.HTTPConnection("127.0.0.1", port)

    def post(message: str) -> None:
        endpoint.request("POST", "/", message.encode(), {"Content-Type": "application/json"})
        with endpoint.getresponse() as response:
            response.read()

    def run(message: str) -> None:
        subprocess.run(PROGRAM, input=f"{message}\n".encode(), check=True)

    conn = psycopg.connect(autocommit=True, prepare_threshold=0)
    rows: list[tuple[object, ...]] = []
    while True:
        if FEATURE == "events":
            rows = conn.execute(POP, [list({row[0] for row in rows})]).fetchall()
        else:
            rows = conn.execute(TAKE, [[row[0] for row in rows], [row[1] for row in rows]]).fetchall()
        for row in rows:
            (post if TO_URL else run)(str(row[-1]))


def start() -> int:
    with psycopg.connect() as conn:
        conn.execute("SELECT queen.declare_queue('q', 'work')")
    receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    command = [sys.executable, *sys.argv, str(receiver.server_port)]
    if not os.environ["BY_HAND"]:
        source = ["events", "--group", "g"] if FEATURE == "events" else ["q"]
        url = ["--url", f"http://127.0.0.1:{receiver.server_port}/", *["--needs", "none"] * (FEATURE == "flows")]
        handler = url if TO_URL else ["--", *PROGRAM]
        command = [os.environ["QUEEN_PROGRAM"], "work", "-c", sys.argv[2], *source, *handler]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL).pid


def fill(first: int, count: int) -> None:
    messages = [f'{{"order": {n}, "items": {ITEMS}}}' for n in range(first, first + count)]
    with psycopg.connect() as conn:
        if FEATURE == "events":
            partitions = [f"customer-{n % 10_000}" for n in range(first, first + count)]
            conn.execute("SELECT queen.push_many('events', %b, %b)", [messages, partitions])
        elif FEATURE == "flows":
            links: list[dict[str, object]] = [{"name": name} for name in NAMES]
            links.append({"needs": NAMES})
            for n in range(0, count, 20):
                jobs = [{"queue": "q", "message": json.loads(message), **link}
                        for message, link in zip(messages[n:n + 20], links)]
                conn.execute("SELECT queen.enqueue_flow(%s)", [json.dumps(jobs)])
        else:
            conn.execute("SELECT queen.enqueue_array('q', %b)", [messages])


def wait(count: int) -> list[int]:
    orders: list[int] = []
    with open("handled", "rb+") as handled:
        unread = b""
        while len(orders) < count:
            time.sleep(0.01)
            *parts, unread = re.split(rb'"order": ?(\d+)\D', unread + handled.read())
            orders += map(int, parts[1::2])
        handled.truncate(0)
    return orders


if sys.argv[3:]:
    work_by_hand(int(sys.argv[3]))
Path("handled").write_bytes(b"")
COMMANDS: dict[str, Callable[..., object]] = {"start": start, "fill": fill, "wait": wait}
for line in sys.stdin:
    name, *numbers = line.split()
    print(json.dumps(COMMANDS[name](*map(int, numbers))), flush=True)
