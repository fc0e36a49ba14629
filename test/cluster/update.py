"""Updates a released cluster server by server, under load. Each version of proxy meets each version of node.

update.py VERSION [COMMAND…]    With a command, the servers begin with the old libraries, too. It installs the new ones,
                                and each server is restarted before its update.
"""
import subprocess
import sys

import psycopg2

from servers import PROXY, Background, Server, Site, check, join, run_test, until
from traffic import Load

KEYS = 100
MOVE = "SELECT queen_proxy.move_buckets(%s, %s, buckets[:100], '1min') FROM bucket_map() WHERE node = %s"
VERSION, *INSTALL = sys.argv[1:]
OLD = f"queen VERSION '{VERSION}'; CREATE EXTENSION queen_cluster VERSION '{VERSION}'"


def fill_outbox(proxy: Server, load: Load, queue: str) -> int:
    """Also adds a job for each message. Returns their number."""
    shop = None
    while load.producing:
        try:
            if shop is None or shop.connection.closed:
                shop = proxy.proxy("shop")
            n = shop.value("SELECT n FROM sent")
            shop.rows("SELECT enqueue('jobs', '1', dedup_key => %s), pg_sleep(0.01)", f"{queue} {n}")
            shop.rows("UPDATE sent SET n = n + 1 RETURNING push_outbox(%s, %s, %s)", queue, str(n), str(n % 10))
        except psycopg2.Error as error:
            load.push_errors[str(error.pgcode)] += 1
            load.expect(error)
    return int(proxy.session().value("SELECT n FROM sent"))


def test_interrupted_move(site: Site) -> None:
    node = site.server("queen.node = 0", OLD)
    n, move = node.session(), "0" * 32
    join(n, [node])
    n.rows("SELECT queen.schedule('q', 'later', '1', delay => '1 day')")
    for step in ("begin_departure(%s, 1, ARRAY[queen.bucket('q', 'Default')])", "set_state(%s, 'frozen')", "seal(%s)"):
        n.rows(f"SELECT queen_node.{step}", move)
    for extension in ("queen", "queen_cluster"):
        n.rows(f"ALTER EXTENSION {extension} UPDATE")
    n.rows("SELECT queen_node.end_departure(%s, false)", move)
    check("a move that was interrupted before the update gives its timers back",
          n.column("SELECT timer_key FROM queen.log_timers"), ["later"])


def test(site: Site) -> None:
    first = site.server(f"queen.node = 0\n{PROXY}", f"queen VERSION '{VERSION if INSTALL else '1.0'}'")
    first.session().rows("SELECT queen.push('early', to_jsonb(n), n::text) FROM generate_series(0, 99) n")
    first.session().rows(f"ALTER EXTENSION queen UPDATE TO '{VERSION}'")
    first.session().rows(f"CREATE EXTENSION queen_cluster VERSION '{VERSION}' CASCADE")
    nodes = [first, *(site.server(f"queen.node = {n}", OLD) for n in (1, 2))]
    proxies = [nodes[0], site.server(PROXY, OLD)]
    for server in site.servers:
        server.session().rows("CREATE ROLE shop LOGIN")
    for proxy in proxies:
        join(proxy.session(), nodes[:2])
        proxy.proxy().rows("SELECT add_node(2, %s)", nodes[2].dsn + " options='-c work_mem=8MB'")
        proxy.proxy().rows("SELECT grant_producer('shop')")
        proxy.session().rows("CREATE TABLE sent AS SELECT 0 n; GRANT ALL ON sent TO shop")
    p = proxies[0].proxy()
    p.rows("CALL rebalance(1024)")
    load = Load(proxies, "q", KEYS)
    producers = [Background(load.produce, n) for n in (0, 1)]
    consumers = [Background(load.consume, n) for n in (0, 1)]
    outboxes = [Background(fill_outbox, proxies[n], load, f"outbox {n}") for n in (0, 1)]
    if INSTALL:
        load.progress()
        subprocess.run(INSTALL, check=True, stdout=sys.stderr)
    for server in (nodes[1], nodes[0], nodes[2], proxies[1]):
        load.progress()
        if server is nodes[2]:
            check("no buckets move to an old node", p.sqlstate(MOVE, 1, 2, 1), "55000")
            check("nor from one, if an old proxy tries", proxies[1].proxy().sqlstate(MOVE, 2, 1, 2) != "00000")
            if VERSION == "1.1":
                check("nor at all while a node has 1.1", p.sqlstate("CALL rebalance()"), "55000")
            else:
                for old in (False, True):
                    view = proxies[old].proxy().sqlstate("TABLE pg_stat_queen_queues")
                    check(f"the view of queues over both versions (old proxy: {old})", view, "00000")
            check("an updated proxy sees the old node", p.column("SELECT state FROM list_nodes()"), ["up"] * 3)
        if INSTALL:
            site.run("pg_ctl", "restart", "-D", server.data, "-l", server.data + ".log")
            load.progress()
            p = proxies[0].proxy()
        for extension in ("queen", "queen_cluster"):
            server.session().rows(f"ALTER EXTENSION {extension} UPDATE")
    load.progress()
    proxies[0].proxy().rows("SELECT queen_proxy.move_buckets(2, 1, buckets, '1min') FROM bucket_map() WHERE node = 2")
    load.progress()
    load.producing = False
    counts = [thread.result() for thread in outboxes + producers][:2]
    until("consumers finish", lambda: p.value("SELECT lag FROM list_groups('q')") == 0)
    load.consuming = False
    for thread in consumers:
        thread.result()
    check("nothing is out of order, and there is no error that a restart cannot cause", load.faults, {})
    if not INSTALL:
        check("no push has failed", load.push_errors, {})
    check("nothing is lost", (len(load.seen), load.sent - load.seen), (KEYS, {}))
    for n, proxy in enumerate(proxies):
        proxy.proxy("shop").rows("SELECT enqueue_outbox('jobs', '1')")
        until("the outbox", lambda: not proxy.proxy().rows("SELECT FROM outbox"))
        check(f"outbox {n} has forwarded each message once, in order",
              *(sorted(numbers, key=lambda m: m % 10) for numbers in (p.drain(f"outbox {n}"), range(counts[n]))))
    check("the messages from before the cluster are there", sorted(p.drain("early")), list(range(100)))
    check("all jobs are there", p.value("SELECT sum(ready) FROM count_messages('jobs')"), sum(counts) + 2)
    check("a role may call the nodes directly",
          nodes[1].session("shop").value("SELECT queen_cluster.routed('q', 1, NULL)"), "q")
    site.run("pg_dump", "-s", proxies[1].dsn)
    check("a connection's options have been added to queen's", "committed -c work_mem=8MB" in site.output)
    check("a dump has the right to put jobs into the outbox",
          "GRANT INSERT(job) ON TABLE queen_cluster.outbox TO shop" in site.output)
    check("verify", p.rows("SELECT * FROM verify()"), [])
    if not INSTALL:
        test_interrupted_move(site)


run_test(test)
