"""Keys, limits, duplicates, requeue, pop's ack and erase: through a proxy, and across a move. calls.py runs this."""
import json

from servers import PATIENCE, Session, check, until


class Queue:
    """A new queue. Its home is the node of its default partition."""

    mover: Session      # a session of its own, so that a move leaves the others with an old map

    def __init__(self, p: Session, name: str, kind: str = "work", **options: object) -> None:
        self.p, self.name = p, name
        p.rows("SELECT create_queue(%s, %s, %s)", name, kind, json.dumps(options))

    def home(self) -> int:
        return int(self.mover.value("SELECT queen_proxy.refresh_map(false); SELECT node_of(%s)", self.name))

    def move(self) -> None:
        source = self.home()
        state = self.mover.move("SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket(%s)], '0')",
                                source, (source + 1) % 3, self.name)
        assert state == "00000", state

    def enqueue(self, message: int, arguments: str) -> str:
        return str(self.p.value(f"SELECT enqueue(%s, '{message}', {arguments})", self.name))

    def take(self) -> list[tuple[int, str, str]]:
        """All jobs that can be had: message, id and receipt."""
        jobs = []
        while rows := self.p.rows("SELECT message, message_id, receipt FROM dequeue(%s, 100, '1h')", self.name):
            jobs += rows
        return sorted(jobs)

    def messages(self) -> list[int]:
        return [job[0] for job in self.take()]


def keys_and_limits(p: Session) -> None:
    q = Queue(p, "fair")
    p.rows("""SELECT enqueue_batch('fair', '[1, 1]', key => 'a'); SELECT enqueue('fair', '1', key => 'a');
        SELECT enqueue_batch('fair', '[2, 3]', keys => '["b", "c"]');
        SELECT enqueue('fair', '1', headers => '{"queen_key": "a"}') FROM generate_series(1, 10)""")
    check("keys take turns", sorted(p.column("SELECT message FROM dequeue('fair', 3, '1h')")), [1, 2, 3])
    p.rows("""SELECT configure('fair', '{"max_in_flight_per_key": 2}')""")
    [(_, *delivery)] = q.take()
    limits = """SELECT node, at_limit, in_flight FROM pg_stat_queen_limits WHERE queue = 'fair' AND key = 'a'
        ORDER BY in_flight DESC"""
    old = q.home()
    check("a limit per key holds in the whole cluster", p.rows(limits), [(old, "max_in_flight_per_key", 2)])
    check("a wait does not end at a limit", p.value("CALL wait('fair', timeout => '0')"), False)
    q.move()
    check("a receipt outlasts a move", p.value("SELECT requeue(%s, %s)", *delivery))
    check("and requeue has not counted the attempt", p.column("SELECT attempt FROM dequeue('fair', 9, '1h')"), [1])
    p.rows("SELECT enqueue_batch('fair', '[4, 4, 4]', key => 'a')")
    check("after a move, the old node and the new one each apply the limit",
          (q.messages(), {row[0] for row in p.rows(limits)}), ([4, 4], {old, q.home()}))

    q = Queue(p, "rate", rate_limit=2, rate_interval="1 hour")
    p.rows("SELECT enqueue_batch('rate', '[1, 1, 1]') FROM generate_series(1, 60)")
    jobs = q.take()
    check("each node has its own rate", sorted(job[2][-2:] for job in jobs), ["00", "00", "01", "01", "02", "02"])
    q.move()
    check("which a move does not reset", q.take(), [])
    p.rows("SELECT requeue(%s, %s)", *jobs[2][1:])
    check("requeue_batch answers in the order of its arguments",
          p.column("SELECT requeue_batch(%s::uuid[], %s::uuid[])", [j[1] for j in jobs], [j[2] for j in jobs]),
          [True, True, False, True, True, True])

    q = Queue(p, "one at a time", "log", max_in_flight=1)
    neighbour = q.mover.value("""SELECT min(n::text) FROM generate_series(1, 99) n
        WHERE node_of('q', n::text) = %s AND bucket('q', n::text) <> bucket(%s)""", q.home(), q.name)
    pop = "SELECT message FROM pop(%s, partition => %s, lease_time => '1h')"
    p.rows("SELECT push(%s, '1'), push(%s, '2', %s)", q.name, q.name, neighbour)
    check("a limit of a log queue", [p.column(pop, q.name, name) for name in ("Default", neighbour)], [[1], []])
    q.move()
    p.rows("SELECT queen_proxy.refresh_map(false)")     # a pop of a named partition trusts its map for a second
    check("holds on each node", p.column(pop, q.name, "Default"), [1])
    until("the old node no longer counts the lease that the move has revoked", lambda: p.rows(pop, q.name, neighbour))


def duplicates(p: Session) -> None:
    q = Queue(p, "twice")
    first = q.enqueue(1, "dedup_key => 'x'")
    check("a batch finds the dedup_key of a single job",
          p.column("""SELECT enqueue_batch('twice', '[2]', dedup_keys => '["x"]')"""), [first])
    check("on_duplicate => 'error'",
          p.sqlstate("SELECT enqueue('twice', '2', dedup_key => 'x', on_duplicate => 'error')"), "23505")
    q.enqueue(3, "dedup_key => 'x', on_duplicate => 'replace'")
    check("on_duplicate => 'replace'", q.messages(), [3])

    q.enqueue(4, "dedup_key => 'waits'")
    for version in range(4):    # around all nodes, and back to one that has an older copy of the key
        if version > 0:
            q.move()
        q.enqueue(version, "delay => '1 day', dedup_key => 'later', on_duplicate => 'replace'")
    check("a delayed job is replaced after a move",
          p.column("SELECT m.message FROM list_timers('twice') t, peek_timer('twice', t.timer_key) m"), [3])
    q.move()
    q.enqueue(5, "dedup_key => 'waits'")
    check("a job that has stayed on the old node does not keep its duplicate out", q.messages(), [4, 5])

    q = Queue(p, "window", dedup_until="window", dedup_window="1 hour")
    first = q.enqueue(1, "dedup_key => 'x'")
    q.move()
    check("unless dedup_until is window", (q.enqueue(2, "dedup_key => 'x'"), q.messages()), (first, [1]))


def pop_with_ack(p: Session, keys: list[str]) -> None:
    q = Queue(p, "next", "log")
    p.rows("SELECT push('next', '1', k) FROM unnest(%s) k", keys)
    leases = [p.value("SELECT lease FROM pop('next', lease_time => '1h')") for _ in keys]
    p.rows("SET statement_timeout = %s", f"{PATIENCE}s")
    check("pop completes leases of all nodes, and then does not wait",
          (p.sqlstate("SELECT pop('next', wait => '1h', ack => %s::uuid[])", leases),
           p.value("SELECT lag FROM list_groups('next')")), ("00000", 0))
    p.rows("RESET statement_timeout; SELECT push_batch('next', '[2, 3]')")
    lease = p.value("SELECT lease FROM pop('next', lease_time => '1h')")
    q.move()
    check("a lease that a move has revoked fails the pop",
          p.sqlstate("SELECT pop('next', ack => ARRAY[%s::uuid])", lease), "QN001")
    check("which has taken nothing; the next one completes its lease",
          p.column("SELECT message FROM pop('next', ack => ARRAY(SELECT lease FROM pop('next')))"), [3])
    p.rows("""SELECT push_many('arrays', '{1, NULL, 3}', payloads => '{NULL, x, NULL}')""")
    lease, *batch = p.rows("SELECT lease, messages, payloads::text, headers FROM pop_many('arrays', 'g', 2)")[0]
    check("pop_many returns arrays, creates its group everywhere, and completes leases",
          (batch, p.rows("SELECT first_offset, messages FROM pop_many('arrays', 'g', ack => ARRAY[%s::uuid])", lease)),
          ([[1, None], '{NULL,"\\\\x78"}', None], [(2, [3])]))


def erasing(p: Session) -> None:
    def erase(customer: int) -> int:
        return int(p.value("CALL erase('people', containing => %s)", json.dumps([customer])))

    q = Queue(p, "people", "log")
    p.rows("""SELECT push_batch('people', '[[1], [2], [3]]');
        SELECT push('people', jsonb_build_array(n), delay => '1 day') FROM generate_series(1, 2) n""")
    for statement in ("CALL maintain()", "SELECT notify_channel('q')"):
        check(f"a proxy refuses {statement}", p.sqlstate(statement), "0A000")
    before = erase(1)
    q.move()
    check("erase, before and after a move", (before, erase(2), erase(1)), (2, 2, 0))
    check("leaves the other messages at their offsets",
          (p.rows("SELECT msg_offset, message FROM pop('people', 'g', 9)"), p.value("SELECT count_timers('people')")),
          ([(2, [3])], 0))


def with_grants(p: Session, role: Session) -> None:
    """The role may produce and consume in queues whose names begin with own."""
    q = Queue(p, "own jobs", max_in_flight_per_key=1)
    role.rows("SELECT enqueue('own jobs', '1', key => 'a', dedup_key => 'x'), push_batch('own log', '[1, 2]')")
    for call in ("requeue(message_id, receipt)", "requeue_batch(ARRAY[message_id], ARRAY[receipt])"):
        check(f"a consumer may {call}",
              role.value(f"SELECT {call} FROM dequeue(%s, 1, '1h') WHERE attempt = 1", q.name))
    check("and pop with ack",
          role.value("SELECT message FROM pop('own log', ack => ARRAY(SELECT lease FROM pop('own log')))"), 2)


def jobs(p: Session, mover: Session, role: Session, nodes: list[Session], keys: list[str]) -> None:
    Queue.mover = mover
    with_grants(p, role)
    keys_and_limits(p)
    duplicates(p)
    pop_with_ack(p, keys)
    erasing(p)
    check("verify", [node.rows("SELECT * FROM queen.verify()") for node in nodes], [[]] * 3)
