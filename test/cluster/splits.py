"""Four nodes and two proxies under load, while their network splits and loses packets, nodes stop, and buckets move.

bench/cluster_faults.py runs the same failures, and times the pushes.
"""
import contextlib
from collections.abc import Iterator

from history import KEYS, History
from network import attach, become_router, connection, dropping
from servers import PATIENCE, PROXY, Background, Server, Site, check, run_test, until


class Cluster:
    def __init__(self, site: Site, kind: type[History] = History) -> None:
        self.servers = site.servers
        self.nodes = [attach(node) for node in site.nodes(4)]
        self.proxies = [attach(site.server(PROXY + "queen_cluster.node_timeout = 3s")) for _ in range(2)]
        self.standby = self.nodes[1].backup(standby=True)
        with open(self.standby.data + "/postgresql.auto.conf", "a") as file:
            file.write(f"primary_conninfo = '{connection(self.nodes[1])} user=postgres'\n")
        attach(self.standby)
        self.nodes[1].set("synchronous_standby_names", "*")
        for number in range(3):
            self.add_node(number)
        self.insist("CALL rebalance(1024)")
        self.history = kind(self.proxies)

    def insist(self, statement: str, proxy: int = 0) -> None:
        """Repeats it, since a node that is only slow may count as away."""
        def succeeds() -> bool:
            error = self.proxies[proxy].proxy().error(statement)
            assert not error or error.startswith(("08", "55")), error
            return not error

        until(statement, succeeds)

    def add_node(self, number: int) -> None:
        for proxy in (0, 1):
            self.insist(f"SELECT add_node({number}, '{connection(self.nodes[number])}')", proxy)

    def keys_of(self, node: Server) -> list[str]:
        return node.session().column(
            "SELECT k FROM unnest(%s) k JOIN queen_node.buckets ON bucket = queen.bucket('q', k)", KEYS)

    @contextlib.contextmanager
    def phase(self, name: str, spared: list[str]) -> Iterator[None]:
        """Around a failure, which should spare these partitions, and the recovery from it."""
        yield
        self.history.await_traffic(KEYS)

    def suffer(self, name: str, victim: Server, failure: contextlib.AbstractContextManager[None],
               is_total: bool = True) -> None:
        hit, errors = self.keys_of(victim), self.history.pushed.push_errors
        spared = [key for key in KEYS if key not in hit]
        errors.clear()
        with self.phase(name, spared), failure:
            if is_total:
                until("pushes to the victim fail", lambda: any(errors[key] for key in hit))
            self.history.await_traffic(spared)
            self.history.await_traffic(spared)

    @contextlib.contextmanager
    def stopped(self, node: Server) -> Iterator[None]:
        node.stop()
        yield
        node.start()

    @contextlib.contextmanager
    def failing_over(self) -> Iterator[None]:
        """The old primary goes on running, and is back on the network afterwards."""
        with dropping([self.nodes[1]], self.servers):
            yield
            self.standby.session().rows("SELECT pg_promote(true, %s)", PATIENCE)
            self.nodes[1] = self.standby
            self.add_node(1)

    @contextlib.contextmanager
    def cut_while_leaving(self, number: int) -> Iterator[None]:
        node = self.nodes[number].session()
        mover = Background(self.insist, f"CALL remove_node({number}, step => 32, patience => '1h')")
        until("a move", lambda: node.rows("TABLE queen_node.departure") or not mover.is_alive())
        with dropping([self.nodes[number]], self.servers):
            yield
        mover.result()
        self.insist(f"CALL remove_node({number})", 1)

    def run(self) -> None:
        a, b, c, d = self.nodes
        self.history.await_traffic(KEYS)
        self.suffer("a node is cut off", a, dropping([a], self.servers))
        self.suffer("one proxy is cut off from a node", c, dropping([c], self.proxies[:1]))
        self.suffer("a node hears, but its answers are lost", a, dropping([a], self.proxies, one_way=True))
        self.suffer("a node loses 20% of its packets", c, dropping([c], self.servers, 20), is_total=False)
        with self.phase("a node joins, and all lose 1% of their packets", KEYS), dropping(self.nodes, self.proxies, 1):
            self.add_node(3)
            self.insist("CALL rebalance(128)")
        self.suffer("a node hangs", d, d.hung())
        self.suffer("a node crashes", a, self.stopped(a))
        self.suffer("a node is cut off, and its standby takes over", b, self.failing_over())
        self.suffer("a node is cut off while its buckets leave", c, self.cut_while_leaving(2), is_total=False)
        with self.phase("a rebalance", KEYS):
            self.insist("CALL rebalance()", 1)
        self.history.drain()


def test(site: Site) -> None:
    cluster = Cluster(site)
    cluster.run()
    history, p = cluster.history, cluster.proxies[0].proxy()
    print(f"# {history.pushed.total() + history.forwarded.total()} messages, {len(history.outcomes)} jobs")
    check("nothing is lost, doubled or out of order", history.faults(), {})
    check("each bucket has one owner", sorted(p.column("SELECT unnest(buckets) FROM bucket_map()")), list(range(1024)))
    check("verify", p.rows("SELECT * FROM verify()"), [])

    done = iter(history.completions)
    doubled, refused = next(done), next(done)
    p.rows("SELECT push('forwarded', '0', '0'), enqueue('jobs', %s)", str(doubled))
    history.work(p, 0)
    history.pushed.sent["0"] += 100
    history.outcomes.update({-1: "00000", refused: "08001"})
    check("a falsified history has each kind of fault", len(history.faults()), 5)


if __name__ == "__main__":
    if become_router():
        run_test(test)
    else:
        print("1..0 # SKIP not available: network namespaces with nftables")
