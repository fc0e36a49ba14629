"""The slowest push to a healthy node during each failure of test/cluster/splits.py. Failed attempts count."""
import contextlib
import random
import sys
import threading
import time
from collections.abc import Iterator

from history import History
from network import become_router
from servers import Background, Session, has_plproxy, open_site
from splits import Cluster

first_attempts: dict[str, float] = {}
pushes: list[tuple[str, float]] = []


class TimedHistory(History):
    def push_to(self, session: Session, key: str) -> None:
        first_attempts.setdefault(key, time.monotonic())
        super().push_to(session, key)
        pushes.append((key, time.monotonic() - first_attempts.pop(key)))


class TimedCluster(Cluster):
    def newcomer(self, keys: list[str], over: threading.Event) -> float:
        """The slowest first push of a session, which has to read the map, and never waits for another push."""
        slowest = 0.0
        while not over.wait(0.2):
            began = time.monotonic()
            self.proxies[0].proxy().rows("SELECT push('first', '1', %s)", random.choice(keys))
            slowest = max(slowest, time.monotonic() - began)
        return slowest

    @contextlib.contextmanager
    def phase(self, name: str, spared: list[str]) -> Iterator[None]:
        first, over = len(pushes), threading.Event()
        newcomer = Background(self.newcomer, spared, over)
        with super().phase(name, spared):
            yield
        over.set()
        seconds = [took for key, took in pushes[first:] if key in spared]
        print(f"| {name} | {len(seconds)} | {max(seconds):.2f} | {newcomer.result():.2f} |", flush=True)


if has_plproxy() and become_router():
    with open_site() as site:
        print("| failure | pushes to healthy nodes | the slowest, s | in a new session, s |\n|---|---|---|---|")
        cluster = TimedCluster(site, TimedHistory)
        cluster.run()
        sys.exit(f"The history has faults: {faults}" if (faults := cluster.history.faults()) else 0)
else:
    print("Skipped: this needs PL/Proxy, network namespaces and nftables.")
