"""Handlers through a proxy: declarations, a new node, moves, an outage, and a node that is out of date."""
import threading
from typing import Any

from servers import PROXY, Background, Server, Session, Site, check, join, run_test, until

SCHEMA = """
    CREATE SCHEMA shop AUTHORIZATION ann;
    SET ROLE ann;
    CREATE TABLE shop.effects (id bigserial, message jsonb);
    CREATE FUNCTION shop.act(jsonb) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO effects (message) VALUES ($1);
        PERFORM pg_advisory_xact_lock_shared(1);
    END $$;
    CREATE FUNCTION shop.act(jsonb[]) RETURNS bigint RETURN (SELECT count(shop.act(m)) FROM unnest($1) m);
    RESET ROLE"""
MOVE = "SELECT queen_proxy.move_buckets(%s, %s, buckets[:%s], '0') FROM bucket_map() WHERE node = %s"
PROBLEMS = "SELECT code, queue FROM list_problems() WHERE code ~ 'handler' ORDER BY 2"
DECLARE = "SELECT declare_handler(%s, 'act(jsonb)')"


def effects(nodes: list[Session]) -> list[list[Any]]:
    """Waits until all messages are handled, and takes each node's effects."""
    left = "SELECT (SELECT count(*) FROM queen.messages) + coalesce(sum(lag), 0) FROM queen.list_groups('log')"
    until("the handlers", lambda: not any(n.value(left) for n in nodes))
    return [n.column("WITH e AS (DELETE FROM shop.effects RETURNING *) SELECT message FROM e ORDER BY id")
            for n in nodes]


def declarations(p: Session, ann: Session, nodes: list[Session]) -> None:
    nodes[0].rows(SCHEMA)
    check("declaring needs the right", ann.sqlstate(DECLARE, "jobs"), "42501")
    p.rows("SELECT grant_handlers('ann')")
    check("a node without the function is named", "does not exist (node 1)" in ann.error(DECLARE, "jobs"))
    check("and nothing has changed",
          p.rows("SELECT FROM pg_stat_queen_handlers UNION ALL SELECT FROM describe_queues()"), [])
    nodes[1].rows("CREATE TABLE shifts_the_oids ();" + SCHEMA)
    check("a declaration, and the same again", [ann.value(DECLARE, "jobs") for _ in "12"], [True, False])
    p.rows("SELECT push('log', '0', k) FROM unnest(%s) k", p.keys())
    ann.rows("""SELECT declare_handler('log', 'act(jsonb[])', options => '{"start": "latest", "workers": 2}')""")
    p.rows("SELECT declare_handler('other', 'jsonb_typeof(jsonb)', 'g')")
    made = "SELECT array_agg(kind ORDER BY name), (SELECT count(*) FROM queen_node.confirmed_groups) FROM queen.queues"
    check("queues and groups are on all nodes", [n.rows(made) for n in nodes], [[(["work", "log", "log"], 2)]] * 2)
    check("a role sees its own on each node", ann.rows("SELECT node, queue FROM pg_stat_queen_handlers"),
          [(n, queue) for n in (0, 1) for queue in ("jobs", "log")])
    p.rows("SELECT push('log', to_jsonb(k), k) FROM unnest(%s) k", p.keys())
    check("each node handles its messages", effects(nodes), [[key] for key in p.keys()])
    for call, state in (("SELECT declare_handler('jobs', '1')", "22023"), ("CALL run_handlers()", "0A000"),
                        ("SELECT declare_handler('jobs', NULL)", "22004"),
                        ("SELECT drop_handler('other', 'g')", "42501"),
                        ("SELECT declare_handler('jobs', 'act(jsonb)', 'g')", "42809")):
        check(call, ann.sqlstate(call), state)
    nodes[1].rows("SELECT queen.drop_handler('other', 'g')")
    check("a handler that one node lacks", p.rows(PROBLEMS), [("handler_differs", "other")])
    check("drop_handler", (p.value("SELECT drop_handler('other', 'g')"), p.rows(PROBLEMS)), (True, []))


def new_node(p: Session, server: Server, nodes: list[Session]) -> None:
    p.rows("SELECT add_node(2, %s)", server.dsn)
    check("a node without buckets needs no handlers", p.rows(PROBLEMS), [])
    declare = "SELECT declare_handler('other', 'jsonb_typeof(jsonb)')"
    check("a handler without a group creates no further one", p.sqlstate(declare), "42704")
    p.rows("SELECT unsubscribe('other', consumer_group) FROM list_groups('other')")
    p.rows(declare)
    check("it does not take a log for a work queue", nodes[2].column("SELECT kind FROM queen.queues"), ["log"])
    p.rows("CALL rebalance(1024)")
    check("rebalance warns of a missing function", "shop.act(jsonb) does not exist" in "".join(p.connection.notices))
    check("which is a problem", p.rows(PROBLEMS), [("handler_blocked", "jobs"), ("handler_blocked", "log")])
    p.rows("SELECT push('log', to_jsonb(k), k) FROM unnest(%s) k", p.keys())
    nodes[2].rows(SCHEMA)
    check("the new node has the handlers and the right", effects(nodes), [[key] for key in p.keys()])


def moves(proxy: Server, nodes: list[Session]) -> None:
    p, sender, stop = proxy.proxy(), proxy.proxy(), threading.Event()

    def send() -> int:
        count = 0
        while not stop.is_set():
            sender.rows("""SELECT CASE i WHEN 0 THEN enqueue('jobs', to_jsonb(n))
                ELSE push('log', to_jsonb(n), i::text) END FROM generate_series(0, 29) i, int4pl(i, %s) n""", count)
            count += 30
        return count

    nodes[0].rows("SELECT pg_advisory_lock(1)")
    p.rows("SELECT push('log', '1', %s)", p.keys()[0])
    until("the call", lambda: nodes[0].rows("SELECT FROM pg_locks WHERE objsubid = 1 AND NOT granted"))
    check("a partition does not move during its call", p.sqlstate(MOVE, 0, 1, 1024, 0), "55P03")
    nodes[0].rows("SELECT pg_advisory_unlock(1)")
    check("which takes effect once", effects(nodes), [[1], [], []])

    sending = Background(send)
    check("moves that revoke leases", {p.move(MOVE, n % 3, (n + 1) % 3, 300, n % 3) for n in range(9)}, {"00000"})
    stop.set()
    count, seen = sending.result(), effects(nodes)
    check("lose and double nothing", sorted(sum(seen, [])), list(range(count)))
    partitions = [[n for n in of_node if n % 30 == i] for of_node in seen for i in range(1, 30)]
    check("and keep the order", partitions, [sorted(numbers) for numbers in partitions])


def test(site: Site) -> None:
    servers, proxy = site.nodes(3), site.server(PROXY)
    for server in site.servers:
        server.session().rows("CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; ALTER ROLE ann SET search_path = nowhere")
    nodes, p, ann = [server.session() for server in servers], proxy.proxy(), proxy.session("ann")
    join(p, servers[:2])
    p.rows("CALL rebalance(1024)")
    p.rows("SELECT grant_consumer('ann', 'jobs'), grant_producer('ann', 'jobs'), grant_consumer('ann', 'log')")
    ann.rows("SET search_path = shop, queen_cluster")
    declarations(p, ann, nodes[:2])
    p.rows("SELECT grant_handlers('bob')")
    check("the right alone creates no queue",
          proxy.session("bob").sqlstate("SELECT queen_proxy.settle_kind(0, 'new', 'work', 'declare_handler')"), "42501")
    new_node(p, servers[2], nodes)
    moves(proxy, nodes)

    nodes[2].rows("SELECT queen.pause('jobs')")
    # a process that has seen the queue before the pause could still take the job
    until("the pause", lambda: not nodes[2].rows("SELECT FROM queen.pg_stat_queen_handlers WHERE pids <> '{}'"))
    for step in ("SELECT queen.enqueue('jobs', '1')", "UPDATE queen_node.membership SET least_epoch = epoch + 1",
                 "SELECT queen.resume('jobs')"):
        nodes[2].rows(step)
    until("the refusal", lambda: nodes[2].rows("SELECT FROM queen.pg_stat_queen_handlers WHERE state = 'blocked'"))
    check("a node that is out of date handles nothing", nodes[2].rows("TABLE shop.effects"), [])
    servers[2].stop()
    check("while a node is away, calls fail",
          [ann.sqlstate(call, "log")[:2] for call in (DECLARE, "SELECT drop_handler(%s)")], ["08"] * 2)
    check("and change nothing",
          (ann.column("SELECT handler FROM pg_stat_queen_handlers WHERE queue = 'log'"), p.rows(PROBLEMS)),
          (["shop.act(jsonb[])"] * 2, []))


run_test(test)
