"""Reading metrics, from queen metrics and from prometheus-postgres-exporter."""
import contextlib
import http.client
import re
import socket
import subprocess
from pathlib import Path

from harness import PATIENCE

TOP = Path(__file__).parents[2]


def series(text):
    """By name and labels, without those that are empty, unknown, or the exporter's own."""
    found = {}
    for name, labels, value in re.findall(r"^(queen_\w+)(?:\{(.*)\})? (\S+)$", text, re.M):
        pairs = re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels)
        if value != "NaN":
            found[name, frozenset(pair for pair in pairs if pair[1] and pair[0] != "server")] = float(value)
    return found


def get(port, path="/metrics", **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    try:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except ConnectionRefusedError:
        return 0, ""
    finally:
        connection.close()


@contextlib.contextmanager
def running_exporter(source):
    """Yields its port."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    exporter = subprocess.Popen(
        [TOP / "build/unpacked/usr/bin/prometheus-postgres-exporter",
         f"--extend.query-path={TOP}/monitoring/queen_exporter.yaml",
         "--disable-default-metrics", "--disable-settings-metrics", f"--web.listen-address=127.0.0.1:{port}"],
        env={"DATA_SOURCE_NAME": source}, stderr=subprocess.DEVNULL)
    try:
        yield port
    finally:
        exporter.kill()
        exporter.wait()
