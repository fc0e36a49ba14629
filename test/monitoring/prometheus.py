"""A real Prometheus that scrapes "queen metrics"."""
import contextlib
import json
import subprocess
import sys
import tempfile
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[1] / name) for name in ("cli", "conformance")]
from scrapes import get  # noqa: E402
from servers import PATIENCE, TOP, free_port, until  # noqa: E402

MONITORING = Path(TOP, "monitoring")
RULES = (MONITORING / "queen_alerts.yaml").read_text("utf-8")


@contextlib.contextmanager
def running_prometheus(conninfo: str, rules: str, interval: str) -> Iterator[int]:
    """Yields its port."""
    exporter_port, port = free_port(), free_port()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        Path(directory, "alerts.yaml").write_text(rules, "utf-8")
        Path(directory, "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [{"job_name": "queen", "static_configs": [{"targets": [f"127.0.0.1:{exporter_port}"]}]}],
        }))
        for command in (["queen", "metrics", "-d", conninfo, "--listen", str(exporter_port)],
                        [f"{TOP}/build/unpacked/usr/bin/prometheus", "--config.file=prometheus.yml",
                         "--log.level=error", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]):
            process = subprocess.Popen(command, cwd=directory)
            stack.callback(process.wait, PATIENCE)
            stack.callback(process.terminate)
        assert until(lambda: get(port, "/-/ready")[0] == 200), "Prometheus does not start"
        yield port


def ask(port: int, query: str) -> Any:
    """The series that a query returns."""
    return json.loads(get(port, "/api/v1/query?" + urllib.parse.urlencode({"query": query}))[1])["data"]["result"]


def alerts(port: int) -> Any:
    """Those that are pending or firing, with their annotations."""
    return json.loads(get(port, "/api/v1/alerts")[1])["data"]["alerts"]
