"""What ten idle consumers on a proxy add to the processor time of that and its three nodes, in IDLE_SECONDS (30)."""
import os
import time
from pathlib import Path

from servers import PROXY, Background, Server, Site, has_plproxy, join, open_site

SECONDS = int(os.environ.get("IDLE_SECONDS", 30))
SETTLE = 10


def processor_ns(servers: list[Server]) -> int:
    total = 0
    for postmaster in (server.pid() for server in servers):
        for pid in [postmaster, *Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split()]:
            try:
                total += int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])
            except OSError:
                continue
    return total


def percent(servers: list[Server]) -> float:
    time.sleep(SETTLE)
    before = processor_ns(servers)
    time.sleep(SECONDS)
    return (processor_ns(servers) - before) / SECONDS / 1e7


def main(site: Site) -> None:
    # a process that leaves would take its time with it
    settings = "queen.sleep_after = -1\nautovacuum = off\n"
    proxy, nodes = site.server(PROXY + settings), site.nodes(3, settings)
    p = proxy.proxy()
    join(p, nodes)
    p.rows("CALL rebalance(1024)")
    p.rows("SELECT subscribe('events', 'g')")
    alone = percent([proxy, *nodes])
    waiters = [Background(proxy.proxy().rows, "CALL wait('events', 'g', '1h')") for _ in range(10)]
    waiting = percent([proxy, *nodes])
    assert all(waiter.is_alive() for waiter in waiters)
    print("| of a core | nobody waits | ten wait | difference | bar |\n|---|---|---|---|---|")
    print(f"| a proxy and three nodes | {alone:.2f} % | {waiting:.2f} % | {waiting - alone:.2f} % | ≤ 2 % |")


if has_plproxy():
    with open_site() as opened:
        main(opened)
else:
    print("Skipped: PL/Proxy is not installed for this version of PostgreSQL.")
