"""A proxy and two nodes, which all tests share and leave in working order. The PG* variables lead to the proxy."""

import pytest
import servers

import pg_queen


class Rig:
    def __init__(self, site):
        self.site = site
        self.proxy = site.server(servers.PROXY)
        self.nodes = site.nodes(2)
        servers.join(self.proxy.session(), self.nodes)
        self.sql("CALL rebalance(512)")
        self.everywhere("CREATE TABLE effects (queue text, n int)")

    def sql(self, query, *arguments):
        return self.proxy.proxy().column(query, *arguments)

    def everywhere(self, query):
        for server in (self.proxy, *self.nodes):
            server.session().rows(query)

    def on_nodes(self, query, *arguments):
        return [node.session().column(query, *arguments) for node in self.nodes]

    def jobs(self, queue):
        return self.on_nodes("SELECT message FROM queen.list_jobs(%s, max_rows => 1000) ORDER BY 1", queue)

    def put(self, node, queue, *messages):
        """Enqueues on that node."""
        self.nodes[node].session().rows("SELECT queen.enqueue_array(%s, %s)", queue, list(map(str, messages)))

    def name_on(self, node, prefix="k"):
        """A partition, or a queue whose keyed jobs belong there."""
        query = "SELECT k FROM generate_series(1, 99) n, concat(%s, n) k WHERE node_of(k) = %s"
        return self.sql(query, prefix, node)[0]

    def move(self, name, source, target, patience="1 hour"):
        query = "SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket(%s)], %s)"
        assert self.proxy.proxy().move(query, source, target, name, patience) == "00000"

    def await_nodes(self):
        servers.until("all nodes", lambda: None not in self.sql("SELECT epoch FROM bucket_map()"))


@pytest.fixture(scope="session", autouse=True)
def rig():
    if not servers.has_plproxy():
        pytest.skip("PL/Proxy")
    with servers.open_site() as site, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PGDATABASE", "app")
        patch.setenv("PGCONNECT_TIMEOUT", str(servers.PATIENCE))
        patch.setattr("pg_queen._cluster.bucket_map._READ_INTERVAL", 0.3)
        patch.setattr("pg_queen._cluster.bucket_map._WATCH_INTERVAL", 0.1)
        for module in ("", ".transactions"):
            patch.setattr(f"pg_queen._cluster{module}.MAP_PATIENCE", servers.PATIENCE)
        yield Rig(site)


@pytest.fixture
def name(q):
    return q.name


@pytest.fixture
def cluster():
    with pg_queen.Cluster(timeout=3600) as opened:
        yield opened


@pytest.fixture
def stale_map(monkeypatch):
    monkeypatch.setattr("pg_queen._cluster.bucket_map._READ_INTERVAL", 3600)
