"""A node that hangs, is locked, cannot commit or is down, while the other one works.

PL/Proxy's own timeout is an hour here, so a call that ends at all was ended by the proxy's watchdog.
"""
from servers import PROXY, Background, Server, Session, Site, check, join, run_test, until


class Cluster:
    def __init__(self, site: Site) -> None:
        self.nodes = site.nodes(2)
        self.proxy = site.server(PROXY)
        self.p = self.proxy.proxy()
        join(self.p, self.nodes)
        self.p.rows("CALL rebalance(1024)")
        self.p.rows("ALTER SERVER queen_cluster OPTIONS (SET query_timeout '3600'); SELECT subscribe('q', 'g')")
        self.good, self.bad = self.p.keys()

    def connected(self, proxy: Server) -> Session:
        session = proxy.proxy()
        session.rows("SELECT push('warm', '1', k) FROM unnest(%s) k", [self.good, self.bad])
        return session

    def eventually(self, query: str, *arguments: object) -> None:
        """In a new session. On a busy machine, the good node may miss the short timeout too."""
        until(query, lambda: Background(self.proxy.proxy().sqlstate, query, *arguments).result() == "00000")

    def lose_patience(self) -> None:
        self.proxy.set("queen_cluster.node_timeout", "2s")

    def recover(self) -> None:
        self.proxy.set("queen_cluster.node_timeout", "1h")
        until("both nodes", lambda: self.p.column("SELECT state FROM list_nodes()") == ["up"] * 2)

    def refusal(self, reason: str) -> str:
        """The SQLSTATE of a new session's push to the bad node, once it gives this reason."""
        errors = [""]

        def is_given() -> bool:
            errors.append(self.proxy.proxy().error("SELECT push('warm', '1', %s)", self.bad))
            return reason in errors[-1]

        until(reason, is_given)
        return errors[-1][:5]


def is_waiting(p: Session, session: Session) -> bool:
    return bool(p.rows("SELECT FROM pg_stat_activity WHERE pid = %s AND state = 'active'", session.pid))


def hung(c: Cluster) -> None:
    small, large, impatient = (c.connected(c.proxy) for _ in range(3))

    def needs_no_map() -> bool:
        return c.connected(c.proxy).value("SELECT queen_proxy.recall('map_read_at', 0)") is None

    until("the listener", needs_no_map)
    with c.nodes[1].hung():
        check("a new session pushes to the other node before anyone knows",
              Background(c.proxy.proxy().sqlstate, "SELECT push('warm', '1', %s)", c.good).result(), "00000")
        check("statement_timeout ends a call to a hung node", Background(
            impatient.sqlstate, "SET statement_timeout = '1s'; SELECT push('warm', '1', %s)", c.bad).result(), "57014")
        calls = [Background(small.sqlstate, "SELECT push('warm', '1', %s)", c.bad),
                 Background(large.sqlstate, "SELECT push('warm', to_jsonb(repeat('x', 9000000)), %s)", c.bad)]
        until("the calls", lambda: is_waiting(c.p, small) and is_waiting(c.p, large))
        c.lose_patience()
        check("calls to it end, also one that is still sending", [call.result()[:2] for call in calls], ["08"] * 2)
        check("new sessions know, and send nothing", c.refusal("node_timeout"), "08001")
        c.eventually("SELECT push('q', '1', %s, dedup_key => '1')", c.good)
        c.eventually("SELECT enqueue('jobs', '1') FROM generate_series(1, 20)")
        c.p.rows("SELECT push_outbox('q', '3', %s), push_outbox('q', '2', %s)", c.bad, c.good)
        until("the outbox", lambda: c.p.rows("SELECT message, last_error ~ 'node 1' FROM outbox") == [(3, True)])
        c.eventually("SELECT subscribe('q', 'other')")
        c.eventually("SELECT 1 / count(*) FROM pop('q', 'other', lease_time => '1s')")
        until("list_nodes", lambda: c.p.column("SELECT state FROM list_nodes()") == ["up", "away"])
    c.recover()
    until("the outbox", lambda: not c.p.rows("SELECT FROM outbox"))
    check("pushes, pops and the outbox have gone on with the other node", sorted(c.p.drain("q")), [1, 2, 3])
    check("the sessions work again", [s.sqlstate("SELECT push('warm', '1', %s)", c.bad) for s in (small, large)],
          ["00000"] * 2)
    check("the log has both ends of the outage", [f"node 1 is {s}" in c.proxy.log() for s in ("away", "back")],
          [True] * 2)


def locked(c: Cluster) -> None:
    locker, watcher, pusher = c.nodes[1].session(), c.nodes[1].session(), c.connected(c.proxy)
    waiters = "SELECT FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE '%node.serve%'"
    locker.rows("BEGIN; LOCK queen.log_segments")
    push = Background(pusher.sqlstate, "SELECT push('q', '4', %s)", c.bad)
    until("the push waits", lambda: watcher.rows(waiters))
    c.lose_patience()
    check("a call to a locked node ends", push.result(), "08006")
    check("and the next ones name the table", c.refusal("queen.log_segments is locked"), "08001")
    c.eventually("SELECT push('q', '5', %s, dedup_key => '5')", c.good)
    until("the node gives up the call", lambda: not watcher.rows(waiters))
    locker.rows("ROLLBACK")
    c.recover()
    check("the call that was given up does not commit later", c.p.drain("q"), [5])


def cannot_commit(c: Cluster) -> None:
    c.nodes[1].set("synchronous_standby_names", "gone")
    c.lose_patience()
    check("a node whose commits hang counts as away", c.refusal("synchronous standby")[:2], "08")
    c.nodes[1].set("synchronous_standby_names", "")
    c.recover()

    c.nodes[1].set("synchronous_standby_names", "gone")
    direct = c.nodes[1].session()
    commits = Background(until, "a commit that hangs", lambda: direct.rows("COMMIT") or direct.value(
        "BEGIN; SELECT queen.push('warm', '1', %s); SHOW synchronous_standby_names", c.bad) == "")
    c.lose_patience()
    until("a direct client's commit counts too",
          lambda: c.p.rows("SELECT FROM list_nodes() WHERE error ~ 'synchronous standby'"))
    c.nodes[1].set("synchronous_standby_names", "")
    commits.result()
    direct.rows("ROLLBACK")
    c.recover()


def slow(c: Cluster) -> None:
    """A key's trouble is not the node's."""
    holder, pusher = c.nodes[1].session(), c.connected(c.proxy)
    holder.rows("BEGIN; SELECT queen.pause('q')")
    c.p.rows("ALTER SERVER queen_cluster OPTIONS (SET query_timeout '1')")
    check("query_timeout ends a call that waits", Background(pusher.sqlstate, "SELECT pause('q')").result(), "00000")
    check("with a warning", any("lost the connection" in notice for notice in pusher.connection.notices))
    c.p.rows("ALTER SERVER queen_cluster OPTIONS (SET query_timeout '3600')")
    check("and leaves the node in use", pusher.sqlstate("SELECT push('warm', '1', %s)", c.bad), "00000")
    watcher = c.nodes[1].session()
    until("its end on the node", lambda: not watcher.rows("SELECT FROM pg_locks WHERE NOT granted"))
    holder.rows("ROLLBACK")
    c.p.rows("SELECT resume('q')")


def without_listener(c: Cluster) -> None:
    c.p.rows("CREATE DATABASE alone")
    alone = c.proxy.proxy(database="alone")
    alone.rows("CREATE EXTENSION queen_cluster CASCADE")
    join(alone, c.nodes)
    with c.nodes[1].hung():
        c.lose_patience()
        until("a push", lambda: Background(
            c.proxy.proxy(database="alone").sqlstate, "SELECT push('warm', '1', %s)", c.good).result() == "00000")
    c.recover()
    check("a proxy without workers gets past a hung node, and says what it lacks",
          alone.column("SELECT code FROM list_problems() WHERE code ~ '^no_(list|forw)'"),
          ["no_forwarder", "no_listener"])


def down(c: Cluster) -> None:
    p = c.p
    p.rows("SELECT schedule('q', k, '1', delay => '1 day', partition => k) FROM unnest(%s) k", [c.good, c.bad])
    p.rows("SELECT follow('warm')")
    c.nodes[1].stop()
    p.rows("SELECT push('warm', '7', %s)", c.good)
    check("a follower goes on with the other node", p.column("SELECT message FROM follow('warm')"), [7])
    check("a timer of the other node is found and cancelled",
          p.rows("SELECT message, cancel('q', timer_key) FROM peek_timer('q', %s)", c.good), [(1, "cancelled")])
    check("one of this node is not called absent",
          [p.sqlstate(f"SELECT {f}('q', %s)", c.bad) for f in ("cancel", "peek_timer")], ["08001"] * 2)
    check("lag", p.column("SELECT partition FROM lag('q', 'g')"), [c.good])
    check("describe_queues", p.column("SELECT queue FROM describe_queues()"), ["jobs", "q", "warm"])
    check("status", p.column("SELECT detail ~ 'node 1' FROM status() WHERE item = 'cluster: node_away'"), [True])
    check("a new queue", p.sqlstate("SELECT push('new', '1', %s), declare_queue('work', 'work')", c.good), "00000")
    del p.connection.notices[:]
    check("pause", (p.value("SELECT pause('q')"), ["without node 1" in n for n in p.connection.notices]),
          (True, [True]))
    check("what must hold on all nodes is not begun",
          (p.sqlstate("SELECT drop_queue('warm')"), len(p.rows("SELECT describe_queues('warm')"))), ("08001", 1))
    c.nodes[0].stop()
    check("problems are listed without any node", p.column("SELECT code FROM list_problems()"), ["node_away"] * 2)
    for node in c.nodes:
        node.start()
    c.recover()
    check("the pause that a node has missed is reported",
          p.column("SELECT queue FROM list_problems() WHERE code = 'queue_differs'"), ["q"])
    check("a queue that it has missed keeps its kind", p.sqlstate("SELECT push('work', '1', %s)", c.bad), "42809")


def test(site: Site) -> None:
    c = Cluster(site)
    for part in (hung, locked, cannot_commit, slow, without_listener, down):
        part(c)


run_test(test)
