"""Processor time of the servers for a message: on a single server, through a proxy, and routed by the client.

CLIENTS (4) sessions of pgbench run prepared statements, and all processes of a server count. NODES ("1 2 3 4 8") are
the sizes of the cluster; 1 and 3 are measured through the proxy, and 3 also for how soon a wait returns. ROWS=1
measures only the first row.

The figures are those of open connections: a short run, which connects as often, is subtracted from each long one.
"""
import collections
import json
import os
import statistics
import subprocess
import time

from servers import PROXY, Background, Server, Session, Site, has_plproxy, join, open_site, until

SECONDS = float(os.environ.get("SECONDS_EACH", 5))
REPS = int(os.environ.get("REPS", 3))
CLIENTS = int(os.environ.get("CLIENTS", 4))
KEYS = 200
SHORT_RUN = 20
CALLS = {1: round(6000 * SECONDS), 100: round(800 * SECONDS)}
SCRIPTS = {
    ("push", 1): "{key}SELECT @push({log}, :body, :key)",
    ("pop and ack", 1): "SELECT lease, message FROM @pop({log}, 'g') \\gset\nSELECT @ack(:lease)",
    ("enqueue", 1): "SELECT @enqueue({jobs}, :body)",
    ("dequeue and complete", 1):
        "SELECT message_id, receipt, message FROM @dequeue({jobs}) \\gset\nSELECT @complete(:message_id, :receipt)",
    ("empty pop", 1): "SELECT lease, message FROM @pop({empty}, 'g')",
    ("push", 100): "{key}SELECT @push_batch({log}, :body, :key)",
    ("pop and ack", 100): "SELECT lease, message FROM @pop({log}, 'g', 100) \\aset\nSELECT @ack(:lease)",
    ("enqueue", 100): "SELECT @enqueue_batch({jobs}, :body)",
    ("dequeue and complete", 100): """SELECT array_agg(message_id) AS ids, array_agg(receipt) AS receipts,
        json_agg(message) FROM @dequeue({jobs}, 100) \\gset\nSELECT @complete_batch(:ids, :receipts)"""}
ROWS = int(os.environ.get("ROWS", len(SCRIPTS)))
Costs = dict[tuple[str, int], list[list[float]]]


def processor_us(servers: list[Server]) -> float:
    """Including processes that have ended."""
    postmasters, ticks = {server.pid() for server in servers}, 0
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        try:
            with open(f"/proc/{pid}/stat") as stat:
                fields = stat.read().rpartition(")")[2].split()
        except OSError:
            continue
        if postmasters & {pid, int(fields[1])}:
            ticks += sum(map(int, fields[11:15]))
    return ticks * 1e6 / os.sysconf("SC_CLK_TCK")


def choice(keys: list[int], first: int = 0) -> str:
    """An expression of pgbench for the key at the index in its variable n."""
    half = len(keys) // 2
    if not half:
        return str(keys[0])
    lower, upper = choice(keys[:half], first), choice(keys[half:], first + half)
    return f"CASE WHEN :n < {first + half} THEN {lower} ELSE {upper} END"


class Client:
    """Calls one server. queue is the expression for a queue's name."""

    def __init__(self, server: Server, keys: list[int], schema: str = "queen", queue: str = "'{}'") -> None:
        self.server, self.schema, self.session = server, schema, server.session()
        self.words = {name: queue.format(name) for name in ("log", "jobs", "empty")}
        self.words["key"] = f"\\set n random(0, {len(keys) - 1})\n\\set key {choice(keys)}\n"

    def backlog(self) -> int:
        return int(self.session.value(f"""SELECT (SELECT lag FROM {self.schema}.list_groups('log'))
            + (SELECT sum(count) FROM {self.schema}.count_jobs('jobs'))"""))

    def run(self, name: str, batch: int, calls: int, groups: list[list[Server]]) -> tuple[int, list[float]]:
        """The number of messages, and the microseconds of each group of servers."""
        messages = [{"order": n, "token": os.urandom(50).hex()} for n in range(batch)]
        backlog, before = self.backlog(), [processor_us(servers) for servers in groups]
        subprocess.run(["pgbench", "-nMprepared", f"-c{CLIENTS}", f"-t{calls}", "-f-", self.server.dsn,
                        "-Dbody=" + json.dumps(messages if batch > 1 else messages[0])], check=True, text=True,
                       input=SCRIPTS[name, batch].format(**self.words).replace("@", self.schema + "."),
                       stdout=subprocess.DEVNULL)
        time.sleep(0.1)     # for the backends to exit
        spent = [processor_us(servers) - earlier for servers, earlier in zip(groups, before)]
        count = calls * CLIENTS if name == "empty pop" else abs(self.backlog() - backlog)
        assert count > 0.99 * calls * CLIENTS * batch, name
        return count, spent

    def cost(self, name: str, batch: int, groups: list[list[Server]]) -> list[float]:
        """The microseconds a message of each group of servers."""
        takes = "ack" in name
        # consumers stop before the last partitions, for which they would compete
        calls = round(CALLS[batch] * (0.9 if takes else 1) / CLIENTS)
        few, for_few = self.run(name, batch, SHORT_RUN, groups)
        many, for_many = self.run(name, batch, calls, groups)
        if takes:
            self.session.rows(f"SELECT {self.schema}.seek_to_end('log', 'g')")
            while self.session.rows(f"""
                    SELECT {self.schema}.complete_batch(array_agg(message_id), array_agg(receipt))
                    FROM {self.schema}.dequeue('jobs', 1000) HAVING count(*) > 0"""):
                pass
        return [(long - short) / (many - few) for short, long in zip(for_few, for_many)]


def measure(sides: list[tuple[Client, list[list[Server]]]], costs: Costs) -> None:
    """Adds a run to costs."""
    for work in list(SCRIPTS)[:ROWS]:
        costs.setdefault(work, []).append([us for client, groups in sides for us in client.cost(*work, groups)])


def through_proxy(direct: Client, single: Server, proxy: Server, nodes: list[Server]) -> None:
    costs: Costs = {}
    client = Client(proxy, list(range(KEYS)), "queen_cluster")
    for _ in range(REPS):
        measure([(direct, [[single]]), (client, [nodes, [proxy]])], costs)
    print(f"| through a proxy, {len(nodes)} nodes | batch | one server, µs | nodes | proxy and nodes |")
    print("|---" * 5 + "|")
    for (name, batch), runs in costs.items():
        figures = [statistics.median(c) for c in zip(*((one, n / one, (n + p) / one) for one, n, p in runs))]
        print(f"| {name} | {batch} | " + " | ".join(f"{figure:.2f}" for figure in figures) + " |")
    print(flush=True)


def routed(direct: Client, single: Server, proxy: Server, nodes: list[Server]) -> dict[str, float]:
    """One node at a time is under load, since in a real cluster each has a machine of its own. The proxy counts too."""
    p, clients = proxy.proxy(), []
    owners = dict(p.rows("SELECT n, node_of('log', n::text) FROM generate_series(1, 100000) n"))
    for number, epoch in p.rows("SELECT node, epoch FROM bucket_map()"):
        keys = [key for key, owner in owners.items() if owner == number][:KEYS]
        clients.append(Client(nodes[number], keys, queue=f"queen_cluster.routed('{{}}', {number}, {epoch})"))
    costs: Costs = {}
    for run in range(REPS):
        number = run * len(nodes) // REPS
        measure([(direct, [[single]]), (clients[number], [[nodes[number], proxy]])], costs)
    fullest = max(collections.Counter(owners.values()).values()) * len(nodes) / len(owners)
    return {**{f"{name} | {batch}": statistics.median(ours / one for one, ours in runs)
               for (name, batch), runs in costs.items()},
            "keys on the fullest node, against the mean |": fullest}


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


def waking(p: Session, nodes: list[Server]) -> None:
    print("| ms from a commit to the end of a wait | p50 | p90 |\n|---|---|---|")
    for number, key in enumerate(p.keys()):
        node = nodes[number].session()
        until("the listener", lambda: node.rows("SELECT FROM pg_stat_activity WHERE query LIKE '%node.ping()'"))
        deciles = statistics.quantiles(wake_ms(p, node, key), n=10)
        print(f"| node {number} | {deciles[4]:.2f} | {deciles[8]:.2f} |")
    print()


def main(site: Site) -> None:
    settings = "shared_buffers = 256MB\n"
    proxy, single = site.server(PROXY + settings), site.server(settings, "queen")
    p, direct, columns = proxy.proxy(), Client(single, list(range(KEYS))), {}
    nodes: list[Server] = []
    create = "SELECT subscribe('log', 'g'), subscribe('empty', 'g'), create_queue('jobs', 'work')"
    single.session().rows("SET search_path = queen; " + create)
    for count in map(int, os.environ.get("NODES", "1 2 3 4 8").split()):
        nodes += [site.server(f"{settings}queen.node = {number}") for number in range(len(nodes), count)]
        join(p, nodes)
        p.rows(create + ", subscribe('wake', 'default')")
        p.rows("CALL rebalance(1024)")
        if count in (1, 3):
            through_proxy(direct, single, proxy, nodes)
        if count == 3:
            waking(p, nodes)
        else:
            columns[count] = routed(direct, single, proxy, nodes)
    print("| routed by the client, nodes: | batch | " + "".join(f"{n} | " for n in columns))
    print("|---" * (2 + len(columns)) + "|")
    for row in next(iter(columns.values()), {}):
        print(f"| {row} | " + "".join(f"{column[row]:.2f} | " for column in columns.values()))


if has_plproxy():
    with open_site() as opened:
        main(opened)
else:
    print("Skipped: PL/Proxy is not installed for this version of PostgreSQL.")
