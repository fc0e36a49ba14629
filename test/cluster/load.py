"""Grows from 1 to 2 to 4 nodes under load, then kills nodes, proxies and consumers; and a control that must fail.

Messages of a key are 0, 1, 2, ... A consumer that dies before its ack gets messages again, as on a single server.
So "doubled" is a message that is stored twice, or delivered after its ack has succeeded.
"""
import collections
import json
import threading
import time

import psycopg2

from servers import PROXY, Background, Server, Session, Site, check, join, run_test, until

KEYS = 1000
BATCH = 10


class Load:
    def __init__(self, proxies: list[Server], queue: str, keys: int) -> None:
        self.proxies, self.queue, self.keys = proxies, queue, keys
        self.lock = threading.Lock()
        self.sent: collections.Counter[str] = collections.Counter()
        self.seen: collections.Counter[str] = collections.Counter()
        self.acked: collections.Counter[str] = collections.Counter()
        self.faults: collections.Counter[str] = collections.Counter()
        self.push_errors: collections.Counter[str] = collections.Counter()
        self.deaths_wanted = 0
        self.producing = self.consuming = True
        proxies[0].session().rows("""SELECT queen_cluster.create_queue(%s,
            options => '{"lease_time": 3, "max_deliveries": 1000, "retry_delay": 0, "dedup_window": "1h"}'),
            queen_cluster.subscribe(%s, 'g')""", queue, queue)

    def expect(self, error: psycopg2.Error) -> None:
        if error.pgcode and not error.pgcode.startswith(("08", "57P", "QN001", "QN005")):
            self.faults[str(error)] += 1
        time.sleep(0.05)

    def push(self, session: Session, key: str) -> None:
        numbers = range(self.sent[key], self.sent[key] + BATCH)
        session.rows("SELECT count(*) FROM queen_cluster.push_batch(%s, %s, %s, dedup_keys => %s)",
                     self.queue, json.dumps(list(numbers)), key, json.dumps([str(n) for n in numbers]))
        self.sent[key] += BATCH

    def produce(self, number: int) -> None:
        session, key = None, number
        while self.producing:
            try:
                if session is None or session.connection.closed:
                    session = self.proxies[number].session()
                self.push(session, str(key))
                key = (key + len(self.proxies)) % self.keys
                time.sleep(0.002)
            except psycopg2.Error as error:
                self.push_errors[str(error.pgcode)] += 1
                self.expect(error)

    def consume_once(self, session: Session) -> None:
        with self.lock:
            acked = self.acked.copy()
        rows = session.rows("""SELECT partition, message, lease
            FROM queen_cluster.pop(%s, 'g', 1000, max_partitions => 30, wait => '100ms')""", self.queue)
        with self.lock:
            for key, n, *_ in rows:
                if n > self.seen[key]:
                    self.faults["out of order"] += 1
                if n < acked[key]:
                    self.faults["delivered after its ack"] += 1
                self.seen[key] = max(self.seen[key], n + 1)
            if rows and self.deaths_wanted:
                self.deaths_wanted -= 1
                session.connection.close()
        session.rows("SELECT queen_cluster.ack_all(%s::uuid[])", list({row[2] for row in rows}))
        with self.lock:
            for key, n, *_ in rows:
                self.acked[key] = max(self.acked[key], n + 1)

    def consume(self, number: int) -> None:
        session = None
        while self.consuming:
            try:
                if session is None or session.connection.closed:
                    session = self.proxies[number].session()
                self.consume_once(session)
                time.sleep(0.02)
            except psycopg2.Error as error:
                self.expect(error)

    def total(self) -> int:
        return sum(list(self.sent.values()))

    def progress(self, messages: int = 2000) -> None:
        goal = self.total() + messages
        until("pushes", lambda: self.total() >= goal)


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
