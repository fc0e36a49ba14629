"""What moves with a bucket; moves that die after each step; two proxies; dump and restore; removing a node."""
import uuid

from mishaps import mishaps
from servers import PATIENCE, PROXY, Background, Server, Session, Site, check, join, run_test, until

STATE = """
    SELECT l::text FROM queen_cluster.lag('q', 'g') l
    UNION ALL SELECT l::text FROM queen_cluster.lag('q', 'late') l
    UNION ALL SELECT md5(m::text) FROM generate_series(1, 20) n, queen_cluster.peek('q', n::text) m
    UNION ALL SELECT t::text FROM generate_series(1, 20) n, queen_cluster.peek_timer('q', n::text) t
    UNION ALL SELECT c::text FROM queen_cluster.list_cron_rules('q') c
    UNION ALL SELECT r::text FROM generate_series(1, 20) n, queen_cluster.list_cron_runs('q', n::text) r
    UNION ALL SELECT (to_jsonb(d) - 'dead_id' - 'resume_after')::text FROM queen_cluster.search_dead('q') d
    UNION ALL SELECT queen_cluster.push('q', 'null', n::text, dedup_key => 'd')::text FROM generate_series(1, 20) n
    UNION ALL SELECT queen_cluster.push_many('q', '{1, 2, 3, 4}', dedup_keys => '{w, x, y, z}',
        partition => n::text)::text FROM generate_series(1, 20) n
    ORDER BY 1"""
STEPS = ["begin_departure({source}, {move}, {target}, {buckets})", "catch_up({move}, {source}, {target}, '1min')",
         "set_state({source}, {move}, 'frozen')", "seal({source}, {move})",
         "send_state({source}, {move}) s, queen_proxy.receive_state({target}, {move}, {buckets}, s.result)"]


def fill(p: Session) -> None:
    p.rows("""SELECT queen_cluster.create_queue('q', options => '{"dedup_window": "1h", "compression": "none"}');
        SELECT queen_cluster.push('q', 'null', k), queen_cluster.push_bytes('q', '\\x00ff', k, dedup_key => 'd'),
            queen_cluster.push_many('q', '{1, 2, 3, 4}', dedup_keys => '{w, x, y, z}', partition => k),
            queen_cluster.schedule('q', k, 'null', delay => '1 day', partition => k),
            queen_cluster.declare_cron('q', k, '@every 100h', '{}', partition => k)
        FROM generate_series(1, 20) n, concat(n) k;
        SELECT queen_cluster.pause_cron('q', n::text) FROM generate_series(1, 20, 2) n;
        SELECT queen_cluster.create_queue('slow', 'work', '{"max_in_flight": 1}');
        SELECT queen_cluster.configure_key('slow', k, '{"max_in_flight_per_key": 0}') FROM unnest('{a, b}'::text[]) k;
        SELECT queen_cluster.subscribe('q', 'late', 'latest'), queen_cluster.subscribe('q', 'g');
        SELECT queen_cluster.nack(lease, dead => true)
        FROM generate_series(1, 20) n, queen_cluster.pop('q', 'g', 1, n::text);
        SELECT queen_cluster.push('big', to_jsonb(n || (SELECT string_agg(md5(i::text), '')
            FROM generate_series(1, 100000) i)), 'a') FROM generate_series(1, 4) n""")


def owner(nodes: list[Server], bucket: int) -> list[int]:
    query = "SELECT FROM queen_node.buckets WHERE bucket = %s"
    return [n for n, node in enumerate(nodes) if node.session().rows(query, bucket)]


def interruptions(p: Session, nodes: list[Server], state: list[str]) -> None:
    bucket = p.value("SELECT queen.bucket('q', '1')")
    [source] = owner(nodes, bucket)
    node = nodes[source].session()
    for done in range(1, len(STEPS) + 1):
        names = {"source": source, "target": 1 - source, "move": f"'{uuid.uuid4()}'", "buckets": f"ARRAY[{bucket}]"}
        for step in STEPS[:done]:
            assert p.move("SELECT FROM queen_proxy." + step.format(**names)) == "00000", step
        node.rows("UPDATE queen_node.departure SET touched_at = now() - interval '1 min'")
        if done > 1:    # the worker does this every two seconds, and once shows that
            p.rows("SELECT queen_proxy.settle_abandoned_moves()")
        until("the worker ends the move", lambda: not node.rows("SELECT FROM queen_node.departure"))
        check(f"a move that dies after step {done} leaves one owner",
              owner(nodes, bucket), [1 - source if done == len(STEPS) else source])
        check("and everything as it was", p.column(STATE), state)
        check("a step that comes late is refused", p.sqlstate(
            "SELECT queen_proxy.receive_state({target}, {move}, {buckets}, NULL)".format(**names)), "55006")


def slow_parcels(node: Session) -> None:
    move = str(uuid.uuid4())
    age = "UPDATE queen_node.departure SET touched_at = clock_timestamp() - interval '11 s'"
    abandoned = "SELECT abandoned FROM queen_node.read_departure()"
    node.rows("""BEGIN; SELECT queen_node.begin_departure(%s, 9, ARRAY(SELECT bucket FROM queen_node.buckets));
        SELECT queen_node.note_ends(buckets) FROM queen_node.departure""", move)
    check("a parcel may travel long while nobody waits for it", node.value(f"{age}; {abandoned}"), False)
    node.rows("SELECT queen_node.set_state(%s, 'frozen')", move)
    check("but not while pushes wait", node.value(f"{age}; {abandoned}"), True)
    node.rows(f"""CREATE RULE slow AS ON UPDATE TO queen_node.departing_partitions DO ALSO {age};
        SELECT FROM queen_node.send_segments(%s)""", move)
    check("the time for packing it does not count", node.value(abandoned), False)
    node.rows("ROLLBACK")


def leases_and_transactions(proxy: Server, p: Session, nodes: list[Server]) -> None:
    bucket = p.value("SELECT queen.bucket('l')")
    [source] = owner(nodes, bucket)
    node, mover = nodes[source].session(), proxy.session()
    move = f"SELECT queen_proxy.move_buckets(%s, %s, ARRAY[{bucket}], %s)"

    def draining() -> Background:
        running = Background(mover.sqlstate, move, source, 1 - source, "1h")
        until("draining", lambda: node.rows("SELECT FROM queen_node.buckets WHERE state = 'draining'"))
        return running

    node.rows("BEGIN; SELECT queen.push('l', '1')")
    check("an open push holds a move off", mover.sqlstate(move, source, 1 - source, "0"), "55P03")
    node.rows("COMMIT")
    lease = p.value("SELECT lease FROM queen_cluster.pop('l', lease_time => '1h')")
    p.rows("SELECT queen_cluster.subscribe('l', 'other')")
    running = draining()
    p.rows("SELECT pg_cancel_backend(%s)", mover.pid)
    check("a cancelled move is undone", (running.result(), node.rows("TABLE queen_node.departure")), ("57014", []))
    running = draining()
    p.rows("SELECT queen_cluster.push('l', '2')")
    check("a draining bucket gives no leases", p.rows("SELECT queen_cluster.pop('l', 'other')"), [])
    check("a move waits for a lease", (p.value("SELECT queen_cluster.ack(%s)", lease), running.result()), (1, "00000"))
    lease = p.value("SELECT lease FROM queen_cluster.pop('l', lease_time => '1h')")
    # the timer cannot fire before it has moved
    old = nodes[1 - source].session()
    old.rows("ALTER SYSTEM SET queen.timers = off")
    old.rows("SELECT pg_reload_conf()")
    until("reload", lambda: old.value("SHOW queen.timers") == "off")
    p.rows("SELECT queen_cluster.push('fires', '3', 'l', delay => '1s')")
    check("a move without patience", mover.move(move, 1 - source, source, "0"), "00000")
    old.rows("ALTER SYSTEM RESET queen.timers")
    old.rows("SELECT pg_reload_conf()")
    check("does not wait for a lease", p.sqlstate("SELECT queen_cluster.ack(%s)", lease), "QN001")
    # these leases are acknowledged, or later moves would wait for them
    check("the message is redelivered",
          p.rows("SELECT message, attempt, queen_cluster.ack(lease) FROM queen_cluster.pop('l')"), [(2, 2, 1)])
    check("a timer fires after its move", p.rows("""SELECT message, queen_cluster.ack(lease)
        FROM queen_cluster.pop('fires', 'g', 9, wait => %s)""", f"{PATIENCE}s"), [(3, 1)])


def passwords(proxy: Server, node: Server) -> None:
    p, n, password = proxy.session(), node.session(), "it's a \\ secret"
    states = "SELECT state FROM queen_cluster.list_nodes()"
    listener = "SELECT pid FROM pg_stat_activity WHERE query LIKE '%node.ping()'"
    n.rows("ALTER ROLE postgres PASSWORD %s", password)
    node.authenticate(n, "scram-sha-256")
    old = set(n.column(listener))
    check("a node that wants a password", proxy.session().column(states), ["up", "away"])
    p.rows("CREATE USER MAPPING FOR postgres SERVER queen_cluster OPTIONS (password %s)", password)
    check("gets it from a user mapping", proxy.session().column(states), ["up", "up"])
    until("the listener uses it too", lambda: set(n.column(listener)) - old)
    node.authenticate(n, "trust")


def restore(site: Site, server: Server) -> None:
    server.session().rows("CREATE DATABASE restored")
    site.run("pg_dump", "-Fc", "-f", "dump", server.dsn)
    site.run("pg_restore", "--exit-on-error", "-d", server.dsn + " dbname=restored", "dump")


def test(site: Site) -> None:
    nodes = site.nodes(2)
    proxy = site.server(PROXY)
    p, stale = proxy.session(), nodes[0].session()
    for server in (proxy, nodes[0]):
        server.session().rows("CREATE ROLE shop LOGIN")
    join(p, nodes[:1])
    join(stale, nodes[:1])
    p.rows("SELECT queen_cluster.grant_producer('shop', 'mine')")
    fill(p)
    state = stale.column(STATE)
    big = "SELECT md5(m::text) FROM queen_cluster.peek('big', 'a') m"
    large = p.column(big)
    check("a new node needs the roles", p.sqlstate("SELECT queen_cluster.add_node(1, %s)", nodes[1].dsn), "42704")
    nodes[1].session().rows("CREATE ROLE shop LOGIN")
    join(p, nodes)
    p.rows("SELECT queen_cluster.subscribe('q', 'g')")
    p.rows("""SELECT queen_cluster.configure_key('slow', 'b', '{"rate_limit_per_key": 5}')""")
    p.rows("CALL queen_cluster.rebalance(256)")
    check("messages, positions, timers, rules, dead letters and dedup keys move", p.column(STATE), state)
    check("also in several parcels", (p.column(big), p.value("SELECT queen_cluster.node_of('big', 'a')")), (large, 1))
    check("options move", nodes[1].session().value("SELECT queen.configure('q', '{}')")["compression"], "none")
    limits = "SELECT key, options FROM queen.list_key_limits('slow')"
    check("so do the limits of keys", nodes[1].session().rows(limits), nodes[0].session().rows(limits))
    check("and limits hold on the new node", nodes[1].session().column("""
        SELECT queen.enqueue('slow', '0', 'high', key => 'a');
        SELECT queen.enqueue_batch('slow', '[1, 2]'); SELECT message FROM queen.dequeue('slow', 2)"""), [1])
    p.rows("SELECT queen_cluster.drop_queue('slow')")
    for call in ("push('q', '1', 'a')", "subscribe('q', 'new')", "count_timers('q')"):
        check(f"a proxy that lacks a node refuses {call}", stale.sqlstate("SELECT queen_cluster." + call), "55000")
    join(stale, nodes)
    interruptions(p, nodes, state)
    slow_parcels(nodes[1].session())
    check("a proxy with an old map finds everything", stale.column(STATE), state)
    leases_and_transactions(proxy, p, nodes)
    passwords(proxy, nodes[1])
    move = str(uuid.uuid4())
    p.rows("""SELECT queen_proxy.begin_departure(1, %s, 0, buckets) FROM queen_proxy.read_map(1);
        SELECT queen_proxy.catch_up(%s, 1, 0, '1min'); SELECT queen_proxy.end_departure(1, %s, false)""", *[move] * 3)
    # deletes the copies, of whose end the target has not heard
    check("rebalance after a move that was given up", p.move("CALL queen_cluster.rebalance(patience => '0')"), "00000")
    check("verify", [node.session().rows("SELECT * FROM queen.verify()") for node in nodes], [[], []])

    restore(site, nodes[1])
    restore(site, proxy)
    p = proxy.session(database="restored")
    p.rows("SELECT queen_cluster.add_node(1, %s)", nodes[1].dsn + " dbname=restored")
    check("a restored proxy with a restored node", p.column(STATE), state)
    check("rights were copied and restored", proxy.session("shop", "restored").sqlstate(
        "SELECT queen_cluster.push('mine', '1', 'a'), queen_cluster.push_outbox('mine', '2')"), "00000")
    check("a proxy without workers forwards when called", p.value("SELECT queen_cluster.forward_outbox()"), 1)

    stale.rows("SELECT queen.enqueue('w', '1')")
    check("a node with jobs is not removed", p.move("CALL queen_cluster.remove_node(0, 1024, '0')"), "55006")
    p.rows("SELECT queen_cluster.complete(message_id, receipt) FROM queen_cluster.dequeue('w', 1, '1h')")
    p.rows("CALL queen_cluster.remove_node(0)")
    check("remove_node", p.rows("SELECT node, buckets FROM queen_cluster.list_nodes()"), [(1, 1024)])
    check("has lost nothing", p.column(STATE), state)
    check("the last node stays", p.sqlstate("CALL queen_cluster.remove_node(1)"), "55000")
    stale.rows("DROP EXTENSION queen_cluster")
    check("a former node is a single server", stale.sqlstate("SELECT queen.push('q', '1', 'a')"), "00000")
    mishaps([*nodes, proxy])


run_test(test)
