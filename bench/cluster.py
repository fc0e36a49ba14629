"""Processor time of all servers for a message, through a proxy and on a single server; and how soon a wait returns."""
import json
import os
import statistics
import time

from servers import PROXY, Background, Server, Session, has_plproxy, join, open_site, until

SECONDS = float(os.environ.get("SECONDS_EACH", 5))
REPS = int(os.environ.get("REPS", 3))
KEYS = 30


def processor_ns(servers: list[Server]) -> dict[str, int]:
    """By process."""
    parents, times = {server.pid() for server in servers}, {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/stat") as stat:
                if int(stat.read().rpartition(")")[2].split()[1]) in parents:
                    # the clock that clock_getcpuclockid() returns
                    times[pid] = time.clock_gettime_ns(~int(pid) << 3 | 2)
        except OSError:
            continue
    return times


def cost(servers: list[Server], session: Session, schema: str, batch: int) -> tuple[float, float]:
    """Microseconds a message for pushing, and for pop with ack."""
    messages = [{"order": n, "token": os.urandom(80).hex()} for n in range(batch)]
    function, argument = ("push", json.dumps(messages[0])) if batch == 1 else ("push_batch", json.dumps(messages))
    samples, calls, end = [processor_ns(servers)], 0, time.monotonic() + SECONDS / 2
    while time.monotonic() < end:
        session.rows(f"SELECT {schema}.{function}('q', %s, %s)", argument, str(calls % KEYS))
        calls += 1
    samples.append(processor_ns(servers))
    while rows := session.rows(f"SELECT lease, message::text FROM {schema}.pop('q', 'g', %s)", batch):
        session.rows(f"SELECT {schema}.ack(%s)", rows[0][0])
    samples.append(processor_ns(servers))
    push, pop = (sum(ns - before.get(pid, 0) for pid, ns in after.items()) / 1000 / calls / batch
                 for before, after in zip(samples, samples[1:]))
    return push, pop


def wake_ms(waiter: Session, node: Session, key: str) -> list[float]:
    """From the start of a COMMIT on the node to the return of the wait on the proxy."""
    def wait() -> float:
        waiter.rows("CALL queen_cluster.wait('wake')")
        return time.monotonic()

    delays: list[float] = []
    end = time.monotonic() + SECONDS
    while time.monotonic() < end or len(delays) < 20:
        waiting = Background(wait)
        node.rows("BEGIN; SELECT queen.push('wake', '1', %s)", key)
        time.sleep(0.02)
        began = time.monotonic()
        node.rows("COMMIT")
        delays.append((waiting.result() - began) * 1000)
        waiter.rows("SELECT queen_cluster.ack(lease) FROM queen_cluster.pop('wake')")
    return delays


def main() -> None:
    with open_site() as site:
        nodes, proxy, single = site.nodes(3), site.server(PROXY), site.server(extension="queen")
        p, s = proxy.session(), single.session()
        join(p, nodes)
        p.rows("CALL queen_cluster.rebalance(1024)")
        p.rows("SELECT queen_cluster.subscribe('q', 'g'), queen_cluster.subscribe('wake', 'default')")
        print("| µs a message | batch | one server | proxy and nodes | ratio |\n|---|---|---|---|---|")
        for batch in (1, 100):
            runs = [cost([single], s, "queen", batch) + cost([proxy, *nodes], p, "queen_cluster", batch)
                    for _ in range(REPS)]
            medians = [statistics.median(column) for column in zip(*runs)]
            for what, direct, proxied in zip(("push", "pop and ack"), medians, medians[2:]):
                print(f"| {what} | {batch} | {direct:.1f} | {proxied:.1f} | {proxied / direct:.1f} |")
        print("\n| ms from a commit to the end of a wait | p50 | p90 |\n|---|---|---|")
        for number, key in p.rows("""SELECT queen_cluster.node_of('wake', n::text), min(n::text)
                FROM generate_series(1, 50) n GROUP BY 1 ORDER BY 1"""):
            node = nodes[number].session()
            until("the listener", lambda: node.rows("SELECT FROM pg_stat_activity WHERE query LIKE 'LISTEN%'"))
            deciles = statistics.quantiles(wake_ms(p, node, key), n=10)
            print(f"| node {number} | {deciles[4]:.2f} | {deciles[8]:.2f} |")


if has_plproxy():
    main()
else:
    print("Skipped: PL/Proxy is not installed for this version of PostgreSQL.")
