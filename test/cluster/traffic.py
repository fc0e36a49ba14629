"""Producers and consumers on proxies, which check what they get.

Messages of a key are 0, 1, 2, ... A consumer that dies before its ack gets messages again, as on a single server.
So "doubled" is a message that is stored twice, or delivered after its ack has succeeded.
"""
import collections
import json
import threading
import time

import psycopg2

from servers import Server, Session, until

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
        self.expected: tuple[str, ...] = ("08", "57P", "QN001", "QN005")
        self.deaths_wanted = 0
        self.producing = self.consuming = True
        proxies[0].session().rows("""SELECT queen_cluster.create_queue(%s,
            options => '{"lease_time": 3, "max_deliveries": 1000, "retry_delay": 0, "dedup_window": "1h"}'),
            queen_cluster.subscribe(%s, 'g')""", queue, queue)

    def expect(self, error: psycopg2.Error) -> None:
        if error.pgcode and not error.pgcode.startswith(self.expected):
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
