"""Nodes that come back from old backups, standbys, and primaries that have been replaced."""
from servers import PROXY, Server, Session, Site, check, join, run_test, until

PARTITIONS = 300


def push_all(p: Session, queue: str) -> None:
    p.rows("SELECT push(%s, to_jsonb(n), n::text) FROM generate_series(1, %s) n", queue, PARTITIONS)


def homes(proxy: Server) -> dict[int, int]:
    return dict(proxy.proxy().rows("SELECT n, node_of('q', n::text) FROM generate_series(1, %s) n", PARTITIONS))


def states(proxy: Server) -> list[str]:
    return proxy.proxy().column("SELECT state FROM list_nodes()")


def is_fenced(node: Server) -> bool:
    return node.session().sqlstate("BEGIN; SELECT queen.enqueue('jobs', '0'); ROLLBACK") == "QN005"


def old_backups(proxy: Server, nodes: list[Server]) -> None:
    """The proxy has no workers, so nothing happens unless the test calls it."""
    p, everything = proxy.proxy(), list(range(1, PARTITIONS + 1))
    join(p, nodes[:2])
    p.rows("CALL rebalance(1024)")
    p.rows("SELECT subscribe('q', 'g'), create_queue('jobs', 'work')")
    push_all(p, "q")
    p.rows("""SELECT schedule('q', n::text, '0', delay => '1 day', partition => n::text)
        FROM generate_series(1, %s) n""", PARTITIONS)
    nodes[1].session().rows("SELECT queen.enqueue('jobs', '1')")
    before = homes(proxy)
    join(p, nodes)
    elsewhere, source, target = nodes[1].backup(), nodes[1].backup(), nodes[2].backup()
    p.rows("CALL rebalance(1024)")
    after = homes(proxy)
    moved = next(n for n in everything if (before[n], after[n]) == (1, 2))

    elsewhere.start()
    check("add_node refuses a copy from before a rebalance",
          "55000 node 1 is out of date" in p.error("SELECT add_node(1, %s)", elsewhere.dsn))
    direct = elsewhere.session()
    check("which then refuses its own clients", [direct.sqlstate(f"SELECT queen.{call}") for call in (
        f"push('q', '0', '{moved}')", "pop('q', 'g')", "enqueue('jobs', '0')", "dequeue('jobs')")], ["QN005"] * 4)
    check("while the real node goes on", states(proxy), ["up"] * 3)
    check("and needs no repair", "not out of date" in p.error("SELECT repair_node(1)"))
    elsewhere.stop()

    nodes[1].restore(source)
    nodes[1].session().rows("SELECT queen.push('q', '0', %s)", str(moved))
    check("a node that is restored in place is recognized", states(proxy), ["up", "failing", "up"])
    check("with a hint", p.column("SELECT hint ~ 'repair_node' FROM list_problems() WHERE code = 'node_refused'"),
          [True])
    check("no partition is delivered twice", sorted(proxy.proxy().drain("q")), [n for n in everything if after[n] != 1])
    check("pushes to the others go on", p.sqlstate("SELECT push('more', '1', %s)", str(moved)), "00000")
    check("no buckets move", p.sqlstate("CALL rebalance()"), "55000")
    check("clients get no buckets of it",
          p.rows("SELECT epoch, buckets FROM bucket_map() WHERE node = 1"), [(None, [])])
    check("the repair does not silently delete what the copy has accepted",
          p.error("SELECT repair_node(1)").startswith("55006") and f'"{moved}"' in p.error("SELECT repair_node(1)"))
    check("the repair", p.rows("SELECT * FROM repair_node(1, force => true)"), [(171, 0)])
    check("keeps the node's other messages", sorted(p.drain("q")), [n for n in everything if after[n] == 1])
    check("its jobs, and each timer once",
          p.rows("SELECT message, count_timers('q') FROM dequeue('jobs', 9, '1h')"), [(1, PARTITIONS)])

    nodes[2].stop()
    target.start()
    nodes[2] = target
    for node in nodes[:2]:
        node.stop()
    proxy.proxy().rows("SELECT add_node(2, %s)", target.dsn + " connect_timeout=9")
    for node in nodes[:2]:
        node.start()
    p = proxy.proxy()
    check("a copy that was added while all others were down is recognized later",
          states(proxy), ["up", "up", "failing"])
    check("the old copy of a target is refused too", p.sqlstate("SELECT add_node(2, %s)", target.dsn), "55000")
    check("its repair says what is lost", p.rows("SELECT * FROM repair_node(2, %s)", target.dsn), [(0, 341)])
    p.rows("CALL rebalance(1024)")
    push_all(p, "q")
    check("all partitions work again", sorted(p.drain("q")), everything)
    check("verify", p.rows("SELECT * FROM verify()"), [])
    bucket = p.value("SELECT buckets[1] FROM bucket_map() WHERE node = 0")
    nodes[2].session().rows("INSERT INTO queen_node.buckets VALUES (%s)", bucket)
    check("of two owners with current epochs, neither is repaired without force",
          (p.sqlstate("SELECT repair_node(0)"), states(proxy)), ("55006", ["up"] * 3))
    check("which settles it", p.rows("SELECT * FROM repair_node(2, force => true)"), [(1, 0)])


def failovers(a: Server, b: Server, nodes: list[Server]) -> None:
    """Only b has workers."""
    pa, pb = a.proxy(), b.proxy()
    join(pb, nodes)
    key = pb.keys()[1]
    pb.rows("SELECT push('q', '1', %s)", key)
    old, new = nodes[1], nodes[1].backup(standby=True)
    new.start()
    check("add_node refuses a standby", "55000 node 1 is a standby" in pa.error("SELECT add_node(1, %s)", new.dsn))
    new.promote_after(old)
    pa.rows("SELECT add_node(1, %s)", new.dsn)
    check("a primary that is replaced refuses its clients at once", is_fenced(old))
    check("a proxy that was not told neither pops nor pushes there",
          (pb.drain("q"), pb.sqlstate("SELECT push('q', '2', %s)", key)), ([], "55000"))
    check("the message is delivered once", pa.drain("q"), [1])
    pb.rows("SELECT add_node(1, %s)", new.dsn)
    check("both proxies use the new primary",
          [p.sqlstate("SELECT push('more', '1', %s), enqueue(%s, '1', key => 'k')", key, key) for p in (pa, pb)],
          ["00000"] * 2)
    old.stop()

    old, new = new, new.backup(standby=True)
    new.start()
    new.promote_after(old)
    old.stop()
    pa.rows("SELECT add_node(1, %s)", new.dsn)
    old.start()
    until("the other proxy's worker tells it", lambda: is_fenced(old))
    check("one that was down during the failover is recognized when it returns", states(b), ["up", "failing", "up"])
    old.stop()

    old, new = new, new.backup(standby=True)
    directory = old.site.directory
    new.start()
    pb.rows("SELECT add_node(1, %s)",
            f"host={directory},{directory} port={old.port},{new.port} dbname=app target_session_attrs=read-write")
    epoch = pb.value("SELECT epoch FROM bucket_map() WHERE node = 1")
    new.promote_after(old)
    old.stop()
    peer = nodes[0].session()
    until("the worker", lambda: peer.value("SELECT epochs -> '1' FROM queen_node.membership") > epoch)
    check("a failover behind one connection needs no call",
          b.proxy().sqlstate("SELECT push('q', '3', %s)", key), "00000")
    old.start()
    check("and its old primary is refused", a.proxy().sqlstate("SELECT push('q', '4', %s)", key), "55000")
    old.stop()
    check("so nothing is lost", b.proxy().drain("q"), [3])


def stranger(b: Server, node: Server) -> None:
    """A connection leads into another cluster, whose epochs are greater."""
    p, n = b.proxy(), node.session()
    [(cluster, epochs)] = n.rows("SELECT cluster, epochs::text FROM queen_node.membership")
    n.rows("""UPDATE queen_node.membership SET cluster = gen_random_uuid(), epochs = '{"0": 99999999}'""")
    pings = set()
    until("pings", lambda: pings.update(n.rows("SELECT query_start FROM pg_stat_activity WHERE query ~ 'ping..$'"))
          or len(pings) > 2)
    check("the epochs of another cluster fence nobody", p.value("SELECT state FROM list_nodes()"), "up")
    n.rows("UPDATE queen_node.membership SET cluster = %s, epochs = %s", cluster, epochs)


def number_used_again(b: Server, node: Server) -> None:
    p = b.proxy()
    p.rows("CALL remove_node(2, 1024)")
    node.session().rows("CREATE DATABASE again")
    node.session(database="again").rows("CREATE EXTENSION queen_cluster CASCADE")
    p.rows("SELECT add_node(2, %s)", node.dsn + " dbname=again")
    p.rows("CALL rebalance(1024)")
    check("a new node may have the number of a removed one", states(b), ["up"] * 3)


def lost_and_restored(site: Site) -> None:
    nodes = site.nodes(3)
    p = nodes[0].proxy()
    join(p, nodes[:2])
    p.rows("CALL rebalance(1024)")
    push_all(p, "q")
    before, backup = homes(nodes[0]), nodes[1].backup()
    join(p, nodes)
    p.rows("CALL rebalance(1024)")
    after = homes(nodes[0])
    nodes[2].stop()
    nodes[1].restore(backup)
    check("a node is given up while another awaits its repair", p.value("SELECT give_up_nodes(2)"), None)
    p.rows("SELECT repair_node(1)")
    check("which keeps all that its backup has", sorted(p.drain("q")),
          [n for n in before if before[n] == 1 or after[n] == 0])
    check("and completes the map", p.value("SELECT sum(buckets) FROM list_nodes()"), 1024)


def test(site: Site) -> None:
    nodes, a, b = site.nodes(3), site.server(), site.server(PROXY)
    old_backups(a, nodes)
    failovers(a, b, nodes)
    stranger(b, nodes[2])
    number_used_again(b, nodes[2])
    lost_and_restored(site)


run_test(test)
