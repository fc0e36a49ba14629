"""Roles that overreach, calls that meet a hand-over, and nodes that leave or are lost. moves.py runs this."""
import uuid

from servers import Background, Server, Session, check, until

TENANT = "0b5e7c1a-4d2f-4a38-9e61-7c3f5a9d2b40"


def renumber(server: Server, number: int) -> None:
    server.session().rows(f"ALTER SYSTEM SET queen.node = {number}")
    server.session().rows("SELECT pg_reload_conf()")
    until("reload", lambda: server.session().value("SHOW queen.node") == str(number))


class Cluster:
    """Three nodes in new databases of the servers. Node 0 is a proxy without workers."""

    def __init__(self, servers: list[Server]) -> None:
        self.servers = servers
        renumber(servers[2], 2)
        for number, server in enumerate(servers):
            server.session().rows("CREATE DATABASE mishaps")
            self.session(number).rows("CREATE EXTENSION queen_cluster CASCADE")
        self.p = self.session(0)
        for number in range(3):
            self.add(self.p, number)
        self.p.rows("""SELECT create_queue('windows', options => '{"window_buffer": "1s", "window_batch": 7}')""")
        self.p.rows("CALL rebalance(1024)")

    def session(self, number: int, user: str = "postgres") -> Session:
        session = self.servers[number].session(user, "mishaps")
        session.rows("SET search_path = public, queen_cluster")
        return session

    def add(self, proxy: Session, number: int) -> str:
        return proxy.sqlstate("SELECT add_node(%s, %s)", number, self.servers[number].dsn + " dbname=mishaps")

    def keys(self, node: int) -> list[str]:
        return self.session(0).column("""SELECT min(k) FROM generate_series(1, 99) n, concat('ü''"\\{,( ', n) k
            WHERE node_of('q', k) = %s GROUP BY bucket('q', k) ORDER BY 1""", node)

    def move(self, key: str, source: int, target: int) -> str:
        return self.p.sqlstate("SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket('q', %s)], '1min')",
                               source, target, key)

    def freeze(self, key: str, source: int, target: int) -> str:
        move = str(uuid.uuid4())
        self.p.rows("SELECT queen_proxy.begin_departure(%s, %s, %s, ARRAY[bucket('q', %s)])", source, move, target, key)
        self.p.rows("SELECT queen_proxy.set_state(%s, %s, 'frozen')", source, move)
        return move

    def drain(self, queue: str, group: str = "g") -> list[object]:
        messages = []
        while rows := self.p.rows("SELECT message, lease FROM pop(%s, %s, 100)", queue, group):
            self.p.rows("SELECT ack(%s)", rows[0][1])
            messages += [row[0] for row in rows]
        return messages


def roles(c: Cluster) -> None:
    c.p.rows("SELECT grant_producer('shop')")
    shop, mapping = c.session(0, "shop"), "USER MAPPING FOR shop SERVER queen_cluster"
    check("a role cannot map itself to another", shop.sqlstate(f"CREATE {mapping} OPTIONS (user 'postgres')"), "42501")
    check("and so cannot use its rights", shop.sqlstate("SELECT drop_queue('none')"), "42501")
    c.p.rows(f"DROP USER MAPPING IF EXISTS FOR shop SERVER queen_cluster; CREATE {mapping}")
    check("nor change its mapping", shop.sqlstate(f"ALTER {mapping} OPTIONS (user 'postgres')"), "42501")
    check("nor give up a node", shop.sqlstate("SELECT give_up_nodes(1)"), "42501")
    check("nor put an invalid name into the outbox",
          shop.sqlstate("INSERT INTO outbox (queue, partition, message) VALUES (repeat('x', 9999), 'a', '1')"),
          shop.sqlstate("SELECT push(repeat('x', 9999), '1')"))
    c.p.rows("DELETE FROM outbox")


def outbox(c: Cluster) -> None:
    p, old = c.p, c.session(0)
    p.rows("""INSERT INTO outbox (queue, partition, message, headers)
        SELECT 'o', 'a', to_jsonb(n), CASE n WHEN 4 THEN jsonb '1' END FROM generate_series(1, 5) n""")
    until("the rounds", lambda: p.value("SELECT forward_outbox(); SELECT count(*) = count(last_error) FROM outbox"))
    check("a refused message is the one with the error",
          (c.drain("o"), p.column("DELETE FROM outbox WHERE last_error <> '' RETURNING message")), ([1, 2, 3, 5], [4]))
    p.rows("SELECT push_outbox('o', '6', 'a')")
    old.rows("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    p.rows("SELECT forward_outbox(); UPDATE queen_proxy.spent_tokens SET spent_at = '2000-01-01'")
    p.rows("SELECT forward_outbox()")
    check("an old snapshot repeats nothing", (old.sqlstate("SELECT forward_outbox()"), c.drain("o")), ("40001", [6]))
    old.rows("ROLLBACK")
    check("a forwarded message is committed durably", old.value("""SET LOCAL synchronous_commit = off;
        SELECT queen_node.accept_outbox('o', ARRAY[%s], ARRAY[gen_random_uuid()], '{1}', '{NULL}', '{NULL}', true, '0');
        SHOW synchronous_commit""", c.keys(0)[0]), "on")


def latest(c: Cluster) -> None:
    keys = [c.keys(0)[0], c.keys(1)[0]]
    c.p.rows("SET queen.tenant = %s; SELECT push('l', '1', k) FROM unnest(%s) k", TENANT, keys)
    groups = [(node, f"{start}{node}", start) for node in (0, 1) for start in ("latest", "earliest")]
    for node, group, start in groups:
        for given in (start, "latest"):
            c.p.rows("SELECT queen_proxy.subscribe(%s, 'l', %s, %s, '1h')", node, group, given)
    check("a hand-over amid subscriptions", c.move(keys[0], 0, 1), "00000")
    for _, group, start in groups:
        c.p.rows("SELECT subscribe('l', %s, %s)", group, start)
    c.p.rows("SELECT push('l', '2', k) FROM unnest(%s) k", keys)
    for node, group, start in groups:
        check(f"a subscription at {start} that had reached only node {node}",
              c.drain("l", group), [2, 2] if start == "latest" else [1, 2, 1, 2])
    c.p.rows("RESET queen.tenant")


def timers(c: Cluster) -> None:
    def schedule(name: str, *partitions: str) -> None:
        for partition in partitions:
            c.p.rows("""SELECT schedule('t', n, '1', delay => '1 day', partition => k),
                declare_cron('t', n, '@every 100h', '1', partition => k) FROM concat(%s) n, concat(%s) k""",
                     name, partition)

    places = "SELECT partition FROM list_timers('t') UNION ALL SELECT partition FROM list_cron_rules('t')"
    a, b = c.keys(0)[0], c.keys(1)[0]
    schedule("1", a, b)
    schedule("2", b, a)
    check("of two timers with one key, the newer stays", (c.move(a, 0, 1), c.p.column(places)), ("00000", [b, a] * 2))
    move = c.freeze(a, 1, 0)
    c.p.rows("SELECT queen_proxy.seal(1, %s)", move)
    schedule("2", b)
    c.p.rows("SELECT queen_proxy.settle_move(%s, 1, 0)", move)
    check("also when a move is undone", c.p.column(places), [b] * 4)

    node = c.session(1)
    c.p.rows("SELECT declare_cron('tick', 'k', '@every 1s', '1', partition => %s)", a)
    move = c.freeze(a, 1, 0)
    c.p.rows("SELECT push('tock', '1', %s, delay => '1s')", b)
    until("the timers are due", lambda: node.value("SELECT next_timer < now() FROM queen.next_timer('tock')"))
    check("a rule in a frozen bucket does not stop timers", node.sqlstate("SELECT queen.fire_timers()"), "00000")
    check("nor use up an attempt", node.value("SELECT attempts FROM queen.list_cron_rules('tick')"), 0)
    c.p.rows("SELECT queen_proxy.settle_move(%s, 1, 0)", move)
    check("verify", [c.session(n).rows("SELECT * FROM queen.verify()") for n in range(3)], [[]] * 3)


def wrong_setup(c: Cluster) -> None:
    c.p.rows("SELECT subscribe('s', 'g'); SELECT push('s', '1', k) FROM unnest(%s) k", [c.keys(n)[0] for n in range(3)])
    renumber(c.servers[1], 9)
    check("a node that is set up wrongly does not hide the others", c.drain("s"), [1, 1])
    renumber(c.servers[1], 1)
    check("and delivers once it is right", c.drain("s"), [1])


def leaving(c: Cluster) -> None:
    p, other, keys = c.p, c.session(1), [c.keys(n)[0] for n in range(3)]
    c.add(other, 1)
    c.add(other, 2)
    p.rows("SELECT subscribe('lost', 'g'); SELECT push('lost', '1', k) FROM unnest(%s) k", keys)
    for numbers, state in {"2": "55006", "9": "42704", "0, 1, 2": "55000", "NULL": "22004"}.items():
        check(f"give_up_nodes({numbers})", p.sqlstate(f"SELECT give_up_nodes({numbers})"), state)
    p.rows("SELECT queen_proxy.seal(1, %s)", c.freeze(keys[1], 1, 2))
    c.freeze(keys[0], 0, 2)
    c.servers[2].stop()
    for node in (p, other):
        node.rows("UPDATE queen_node.departure SET touched_at = '2000-01-01'")
    p.rows("SELECT queen_proxy.settle_abandoned_moves()")
    check("only a sealed move waits for its target",
          [node.value("SELECT count(*) FROM queen_node.departure") for node in (p, other)], [0, 1])
    check("a proxy that lacks a node gives up none", other.sqlstate("SELECT give_up_nodes(2)"), "55000")
    c.add(other, 0)
    check("a lost node is given up", [s.value("SELECT give_up_nodes(2)") for s in (p, other)], [341, 0])
    check("the others keep their messages", c.drain("lost"), [1, 1])
    other.rows("SELECT push('lost', '2', k) FROM unnest(%s) k", keys)
    check("all keys work again", c.drain("lost"), [2, 2, 2])
    c.servers[2].start()
    check("it cannot come back", c.add(p, 2), "55000")
    p.rows("CALL remove_node(1, 1024)")
    check("nor can a removed node", (c.add(p, 1), other.sqlstate("CALL rebalance()")), ("55000", "55000"))
    check("which other proxies can still remove", other.sqlstate("CALL remove_node(1)"), "00000")

    pusher = c.session(1)
    other.rows("BEGIN; DROP EXTENSION queen_cluster")
    push = Background(pusher.sqlstate, "SELECT queen.push('q', '1')")
    until("the push waits", lambda: other.value("SELECT pg_blocking_pids(%s)", pusher.pid))
    other.rows("COMMIT")
    check("a push beside DROP EXTENSION", push.result(), "00000")


def mishaps(servers: list[Server]) -> None:
    c = Cluster(servers)
    check("all options reach new nodes",
          [c.session(n).value("SELECT queen.configure('windows', '{}')")["window_batch"] for n in range(3)], [7] * 3)
    for part in (roles, outbox, latest, timers, wrong_setup, leaving):
        part(c)
    check("a proxy with workers can be dropped",
          servers[2].session(database="postgres").sqlstate("DROP DATABASE app WITH (FORCE)"), "00000")
