"""What the tests of export and import share: random queues, and what a queue holds according to SQL of its own."""
import contextlib
import json
import random

import psycopg2
from harness import Database

NAMES = ["Default", 'a "quoted" \\ name', "größe 😀", " ", "x" * 255, "null", "a,b:{c}", "\u2028"]
TEXTS = ["", "boom", "two\nlines\r\n\ttab", "\x1b[31m \x7f \u009b", 'back\\slash "quote" \\u0041', "日本語 😀"]
VALUES = ["null", "true", "0", "-0.0", "1.500", "1e400", "123456789012345678901234567890.000000000000000000001",
          '""', "[]", "{}", '"null"', '{"type": "end", "counts": {}}', '{"a": [1, {"b": null}], "": "}],:"}',
          '"ends in \\\\"', "[" * 200 + "]" * 200, *map(json.dumps, TEXTS)]

OPTIONS = {
    "both": {"retry_delay": [0, "1 h", "exponential"], "retry_delay_base": ["10 s"], "retry_delay_max": ["2 h"],
             "retry_jitter": [0, 17], "max_in_flight": ["off", 10**9], "rate_limit": ["off", 10**9],
             "rate_interval": ["1.5 s"], "dedup_window": ["29 days"], "dead_retention": ["off", "400 days"],
             "record_producer": [True, False], "notify": [True, False]},
    "work": {"visibility_timeout": ["1 h 0.000001 s"], "max_delivery_attempts": [2, 3, 100],
             "message_ttl": ["off", "7 days", "30 days"], "on_expiry": ["delete", "dead"], "keep_finished": ["1 day"],
             "max_in_flight_per_key": [10**6], "rate_limit_per_key": [10**6], "rate_interval_per_key": ["1 day"],
             "dedup_until": ["delivered", "done", "window"], "rate_counts": ["deliveries", "jobs"]},
    "log": {"lease_time": ["1 h"], "max_deliveries": [2, 50], "compression": ["none", "zstd:9"],
            "delayed_processing": [0], "window_buffer": [0], "window_batch": [7], "dedup": ["drop"],
            "retention": ["off", "90 days"], "completed_retention": ["off", "3 days"], "group_expiry": ["5 days"]},
}


class Session:
    """Each call is a transaction. Arguments are passed by name, and None leaves one out."""

    def __init__(self, database, **connection):
        self.connection = psycopg2.connect(dbname=database.name, client_encoding="UTF8", **connection)
        self.connection.autocommit = True

    def sql(self, query, *arguments):
        cursor = self.connection.cursor()
        cursor.execute(query, arguments or None)
        return cursor.fetchall() if cursor.description else []

    def call(self, function, *arguments, columns="*", **named):
        named = {name: value for name, value in named.items() if value is not None}
        places = ["%s"] * len(arguments) + [f"{name} => %s" for name in named]
        return self.sql(f"SELECT {columns} FROM queen.{function}({', '.join(places)}) r", *arguments, *named.values())


@contextlib.contextmanager
def another(encoding=None):
    """A second database with the extension."""
    database = Database()
    try:
        if encoding:
            database.sql(f"DROP DATABASE {database.name} WITH (FORCE)", dbname="postgres")
            database.sql(f"CREATE DATABASE {database.name} TEMPLATE template0 ENCODING {encoding} LOCALE 'C'",
                         dbname="postgres")
            database.sql("CREATE EXTENSION queen")
        yield database
    finally:
        database.sql(f"DROP DATABASE {database.name} WITH (FORCE)", dbname="postgres")


class RandomQueue:
    """Makes a queue by random calls. give_back has the calls that undo the deliveries that are still open."""

    def __init__(self, session, seed, kind, steps=150):
        self.random, self.call, self.kind = random.Random(seed), session.call, kind
        self.name = f"{seed} {self.random.choice(NAMES)}".encode()[:255].decode()
        self.give_back = []
        self.groups = self.random.sample(NAMES, 3)
        for function in self.random.sample(["create_queue", "declare_queue"], 2):
            options = {name: self.random.choice(values) for name, values in (OPTIONS["both"] | OPTIONS[kind]).items()
                       if self.random.random() < 0.5}
            self.call(function, self.name, kind, json.dumps(options))
        actions = [self.add] * 6 + [self.take] * 5 + [self.schedule, self.steer]
        for _ in range(steps):
            self.random.choice(actions)()
        for group in self.groups if kind == "log" else []:
            if self.random.random() < 0.3:
                self.call("subscribe", self.name, group)
                self.call("pause", self.name, group)
        if self.random.random() < 0.3:
            self.call("pause", self.name)

    def maybe(self, *values):
        return self.random.choice(values) if self.random.random() < 0.35 else None

    def content(self):
        """The suffix of the function, and its argument."""
        if self.random.random() < 0.3:
            return "_bytes", self.random.randbytes(self.random.choice([0, 1, 2, 3, 100, 5000]))
        return "", self.random.choice(VALUES)

    def where(self):
        headers = self.maybe("{}", '{"n": 1.10, "é": [null]}')
        if self.kind == "log":
            return {"partition": self.random.choice(NAMES), "headers": headers}
        return {"key": self.maybe(*NAMES), "headers": headers}

    def urgency(self):
        if self.kind == "log":
            return {}
        return {"priority": self.maybe("high", "low"), "ttl": self.maybe("1 day 0.25 s", "3650 days")}

    def add(self):
        suffix, content = self.content()
        function = "push" if self.kind == "log" else "enqueue"
        if self.random.random() < 0.1:
            self.call(f"{function}_batch", self.name, json.dumps(list(range(self.random.choice([3, 40, 1100])))))
            return
        if self.random.random() < 0.1:
            texts = [f" \r\n{text}\t\n" for text in self.random.sample(VALUES, 3)]
            self.call("push_many" if self.kind == "log" else "enqueue_array", self.name, texts)
            return
        more = {"on_duplicate": self.maybe("replace")} if self.kind == "work" else {}
        delay = "1 h" if self.random.random() < 0.1 else None
        self.call(function + suffix, self.name, content, **self.where(), **self.urgency(), delay=delay, **more,
                  dedup_key=None if delay and self.kind == "log" else self.maybe(*NAMES))

    def schedule(self):
        suffix, content = self.content()
        key = self.random.choice(NAMES)
        if self.random.random() < 0.6:
            self.call("schedule" + suffix, self.name, key, content, **self.where(), **self.urgency(),
                      deliver_at=self.random.choice(["2999-01-01 00:00:00.000001+05:45", "294276-12-31 00:00+00"]))
            return
        options = self.maybe('{"priority": "low", "ttl": 90.5, "max_attempts": 9, "skip_while": "waiting"}')
        self.call("declare_cron", self.name, key, self.random.choice(["0 0 29 2 *", "@every 300d"]),
                  timezone=self.maybe("Asia/Kathmandu"), misfire=self.maybe("skip"), **self.where(),
                  options=options if self.kind == "work" else None, **{"payload" if suffix else "message": content})

    def take(self):
        error = self.maybe(*TEXTS)
        if self.kind == "log":
            group = self.random.choice(self.groups)
            self.call("subscribe", self.name, group)
            rows = self.call("pop", self.name, group, self.random.randint(1, 4),
                             lease_time="1 h", columns="lease, msg_offset")
            for lease, offset in rows[-1:]:
                self.random.choice([
                    lambda: self.call("ack", lease), lambda: self.call("ack", lease),
                    lambda: self.call("nack", lease, offset, self.random.choice(["0", "0", "1 h"]), error),
                    lambda: self.call("nack", lease, offset, error=error, dead=True),
                    lambda: self.give_back.append(("release", lease))])()
            return
        for job in self.call("dequeue", self.name, self.random.randint(1, 2), "1 h", columns="message_id, receipt"):
            delay = self.random.choice(["0", "1 h"])
            self.random.choice([
                lambda: self.call("complete", *job, result=self.maybe(*VALUES)),
                lambda: self.call("retry", *job, delay, error), lambda: self.call("retry", *job, delay, error),
                lambda: self.call("postpone", *job, delay), lambda: self.call("fail", *job, error),
                lambda: self.give_back.append(("requeue", *job))])()

    def steer(self):
        if self.kind == "work":
            self.call("configure_key", self.name, self.random.choice(NAMES),
                      self.random.choice(['{"max_in_flight_per_key": "off"}', '{"rate_interval_per_key": "2 min"}']))
            for job in self.call("list_jobs", self.name, self.random.choice(["running", "ready"]), max_rows=1,
                                 columns="message_id"):
                self.call("cancel_job", self.name, job[0])
        else:
            self.call("subscribe", self.name, f"late {self.random.randint(1, 3)}",
                      self.random.choice(["latest", "2001-01-01"]), self.maybe("90 min"))
            self.call("retry_dead", self.name, before="infinity", max_rows=1, out_of_order=True,
                      to_group_only=self.random.random() < 0.7)


# For each table: how it joins the queue, and the columns that differ by right.
TABLES = {
    "queues": ("r.queue_id = q.queue_id", "name, created_at, more_options"),
    "messages": ("r.log_id = q.log_id", "enqueue_order, shard, receipt, expires_by_id, message_text"),
    "job_keys": ("r.log_id = q.log_id", "enqueued_at"),
    "finished_jobs": ("r.queue_id = q.queue_id", ""),
    "job_attempts": ("r.queue_id = q.queue_id", ""),
    "key_limits": ("r.queue_id = q.queue_id", "changed_at"),
    "log_groups": ("r.queue_id = q.queue_id", "group_id, created_at, active_at"),
    "log_timers": ("(r.tenant, r.queue) = (q.tenant, q.name)", "created_at, updated_at, message_text"),
    "log_timer_rules": ("(r.tenant, r.queue) = (q.tenant, q.name)", ""),
    "dead_letters": ("r.queue_id = q.queue_id", "dead_id, partition_id"),
    "log_txns": ("r.partition_id IN (SELECT partition_id FROM queen.log_partitions p WHERE p.log_id = q.log_id)",
                 "partition_id"),
}


def stored(session, queue):
    """The queue's rows, read from the tables, and its messages and positions as the functions for people show them."""
    state = {}
    for table, (join, own) in TABLES.items():
        # a job's JSON may be stored as jsonb or as text
        row = "to_jsonb(r)" + (" || jsonb_build_object('message', coalesce(message, message_text::jsonb))"
                               if table in ("messages", "log_timers") else "")
        state[table] = session.sql(
            f"SELECT (({row}) - string_to_array(%s, ', '))::text FROM queen.queues q JOIN queen.{table} r ON {join}"
            " WHERE q.name = %s ORDER BY 1", f"tenant, queue, queue_id, log_id, {own}", queue)
    state["options"] = session.call("describe_queues", queue, columns="options::text, nullif(declared, '{}')::text")
    if session.call("describe_queues", queue, columns="kind") == [("log",)]:
        state["log"] = sorted(session.call(
            "list_messages", queue, 100000, order_by="partition", max_examined=10**6,
            columns="partition, msg_offset, message_id, enqueued_at, message::text, payload::text, headers::text"))
        for group, in session.call("list_groups", queue, columns="consumer_group"):
            state[group] = sorted(session.call("lag", queue, group, columns="partition, committed, end_offset, state"))
    return state


def consumed(session, queue):
    """Takes all that is due. Returns it in its order, by group and partition or by priority and key."""
    got = {}
    columns = "message_id, attempt, enqueued_at, message::text, payload::text, headers::text"
    session.call("resume", queue)
    if session.call("describe_queues", queue, columns="kind") == [("work",)]:
        columns = f"priority, headers ->> 'queen_key', {columns}"
        while rows := session.call("dequeue", queue, 500, "1 h", columns=columns):
            for row in rows:
                got.setdefault(row[:2], []).append(row[2:])
        return got
    for group, in session.call("list_groups", queue, columns="consumer_group"):
        session.call("resume", queue, group)
        for partition in NAMES:
            # a call that only buries a message, or passes one for another group, returns nothing
            for _ in range(3):
                while rows := session.call("pop", queue, group, 500, partition, auto_ack=True,
                                           columns=f"msg_offset, {columns}"):
                    got.setdefault((group, partition), []).extend(rows)
    return got
