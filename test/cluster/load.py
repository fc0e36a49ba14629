"""Grows from 1 to 2 to 4 nodes under load, then kills nodes, proxies and consumers; and a control that must fail."""
from servers import PROXY, Background, Server, Site, check, join, run_test, until
from traffic import BATCH, Load

KEYS = 1000


def control(proxy: Server, nodes: list[Server]) -> None:
    """The same clients and checks, but two nodes swap their buckets without moving anything."""
    load, session = Load([proxy], "control", 100), proxy.session()
    for key in range(load.keys):
        load.push(session, str(key))
    owned = [node.session().column("DELETE FROM queen_node.buckets RETURNING bucket") for node in nodes[:2]]
    for node, buckets in zip(nodes, owned[::-1]):
        node.session().rows("INSERT INTO queen_node.buckets SELECT unnest(%s)", buckets)
    for key in range(load.keys):
        load.push(session, str(key))
    for _ in range(12):
        load.consume_once(session)
    check("without the protocol, the order breaks", load.faults["out of order"] > 0)


def test(site: Site) -> None:
    nodes = site.nodes(4)
    proxies = [site.server(PROXY), site.server()]
    for proxy in proxies:
        join(proxy.session(), nodes[:1])
    load = Load(proxies, "q", KEYS)
    producers = [Background(load.produce, n) for n in (0, 1)]
    consumers = [Background(load.consume, n) for n in (0, 1)]
    for count in (2, 4):
        load.progress(KEYS * BATCH)
        for proxy in proxies:
            join(proxy.session(), nodes[:count])
        proxies[0].session().rows("CALL queen_cluster.rebalance()")
    check("no push has failed while the cluster grew", load.push_errors, {})

    for victim in (nodes[1], proxies[0], nodes[2]):
        load.deaths_wanted += 1
        load.progress()
        victim.crash()
    # a lease in the last bucket of node 3 keeps its removal from finishing before the crash
    last = nodes[3].session().value("SELECT max(bucket) FROM queen_node.buckets")
    p = proxies[0].session()
    key = p.value("SELECT min(n)::text FROM generate_series(1, 30000) n WHERE queen.bucket('held', n::text) = %s", last)
    p.rows("SELECT queen_cluster.push('held', '1', %s)", key)
    lease = p.value("SELECT lease FROM queen_cluster.pop('held', partition => %s, lease_time => '1h')", key)
    for victim in (proxies[1], nodes[3], nodes[0]):
        load.progress()
        source = nodes[3].session()
        until("the last move ends", lambda: not source.rows("TABLE queen_node.departure"))
        admin = proxies[1].session()
        mover = Background(admin.sqlstate, "CALL queen_cluster.remove_node(3, step => 8, patience => '1h')")
        until("a move", lambda: source.rows("SELECT FROM queen_node.buckets WHERE state <> 'open'"))
        victim.crash()
        # a move that was waiting for leases may not have noticed
        p = proxies[1].session()
        until("its end", lambda: p.rows("SELECT pg_cancel_backend(%s)", admin.pid) and not mover.is_alive())
        check("the removal is left half done", mover.result() != "00000")
    proxies[0].session().rows("SELECT queen_cluster.ack(%s)", lease)
    proxies[0].session().rows("CALL queen_cluster.rebalance()")
    load.progress()
    until("every key is pushed to", lambda: len(load.sent) == KEYS)
    until("the kills hit producers and consumers", lambda: load.push_errors and not load.deaths_wanted)
    load.producing = False
    for thread in producers:
        thread.result()
    p = proxies[0].session()
    until("consumers finish", lambda: p.value("SELECT lag FROM queen_cluster.list_groups('q')") == 0)
    load.consuming = False
    for thread in consumers:
        thread.result()

    print(f"# {load.total()} messages; failed pushes: {dict(load.push_errors)}")
    check("the buckets are spread evenly", p.column("SELECT buckets FROM queen_cluster.list_nodes()"), [256] * 4)
    check("nothing is lost", (len(load.seen), load.sent - load.seen), (KEYS, {}))
    check("nothing is out of order or delivered after its ack", load.faults, {})
    stored = p.rows("""SELECT k::text, ARRAY(SELECT message::int FROM queen_cluster.peek('q', k::text, NULL, 100000))
        FROM generate_series(0, %s) k""", KEYS - 1)
    check("each message is stored once", [key for key, log in stored if log != list(range(load.seen[key]))], [])
    check("verify", [node.session().rows("SELECT * FROM queen.verify()") for node in nodes], [[]] * 4)
    control(proxies[0], nodes)


run_test(test)
