"""Jobs by id, verdicts, lists and their pages, many queues at once: through a proxy. calls.py runs this."""
import json
import uuid
from typing import Any

from jobs import Queue
from servers import Background, Server, Session, check, until
from slips import NOTHING, notices

NO_JOB = "'01900000-0000-7000-8000-000000000000'"


def spread(nodes: list[Session], queue: str, messages: range, arguments: str = "") -> list[str]:
    """Enqueues on the nodes in turn, and returns the ids."""
    return [nodes[n % 3].value(f"SELECT queen.enqueue(%s, '{n}' {arguments})", queue) for n in messages]


def pages(p: Session, call: str) -> list[list[Any]]:
    """The messages of each page; None stands for a row with only resume_after."""
    result, after = [], None
    while rows := p.rows(f"SELECT message, resume_after FROM {call[:-1]}, after => %s)", after):
        result.append([row[0] for row in rows])
        after = rows[-1][1]
    return result


def found(p: Session, call: str) -> list[Any]:
    return [message for page in pages(p, call) for message in page if message is not None]


def ways_in(p: Session) -> None:
    q = Queue(p, "many")
    rows = p.rows("""SELECT * FROM enqueue_many('many',
        '[{"message": 1, "dedup_key": "x"}, {"payload": "AAE="}, {"message": 3, "dedup_key": "x"}]')""")
    check("enqueue_many answers in order",
          [(p.value("SELECT coalesce(message::text, payload::text) FROM get_job('many', %s)", job), duplicate)
           for job, duplicate in rows], [("1", False), ("\\x0001", False), ("1", True)])
    p.rows("SELECT purge_queue('many')")
    for field in ('"key": "a"', '"dedup_key": "y"', '"headers": {"queen_key": "a"}', '"key": null'):
        p.rows("SELECT enqueue_many('many', %s) FROM generate_series(1, 20)", f'[{{"message": 1, {field}}}]')
        check(f"and routes a job with {field}",
              {int(job[2][-2:]) for job in q.take()} == {q.home()}, "null" not in field)
    for argument in ("keys => '{a}'", "key => NULL"):
        p.rows(f"SELECT enqueue_array('many', '{{1}}', {argument}) FROM generate_series(1, 20)")
        check(f"enqueue_array routes a call with {argument}",
              {int(job[2][-2:]) for job in q.take()} == {q.home()}, "NULL" not in argument)
    p.rows("SELECT enqueue_many('many', '[{\"message\": 1, \"delay\": 9999}]') FROM generate_series(1, 9)")
    p.rows("SELECT enqueue_bytes('many', 'x', delay => '1 day') FROM generate_series(1, 9)")
    check("delayed jobs and bytes", p.rows("SELECT * FROM count_jobs('many', 'scheduled')"), [("scheduled", 18)])

    p.rows("""SELECT schedule_bytes('many', 'once', 'y', delay => '1 day');
        SELECT declare_cron('many', 'rule', '@yearly', payload => 'z', options => '{"skip_while": "waiting"}')""")
    state = """SELECT r::text FROM list_cron_rules('many') r WHERE payload = 'z' AND options ? 'skip_while'
        UNION ALL SELECT j.timer_key FROM peek_timer('many', 'once') t, get_job('many', t.message_id) j"""
    before = p.column(state)
    q.move()
    check("a rule keeps its bytes and options in a move", (len(before), p.column(state)), (2, before))


def by_id(p: Session, nodes: list[Session]) -> None:
    q = Queue(p, "steer", keep_finished="1 hour")
    ids = spread(nodes, q.name, range(6))
    taken = q.take()

    def states() -> list[str]:
        return [p.value("SELECT state FROM get_job('steer', %s)", job) for job in ids]

    calls = ("complete(%s, %s, '7')", "retry(%s, %s, '1h')", "postpone(%s, %s, '1h')", "fail(%s, %s, 'no')")
    check("verdicts find their node", [p.value("SELECT " + c, *job[1:]) for c, job in zip(calls, taken)], [True] * 4)
    batch = [taken[5], taken[0], taken[4]]
    check("complete_batch answers in order",
          p.column("SELECT complete_batch(%s::uuid[], %s::uuid[], '{5, 0, 4}')",
                   [job[1] for job in batch], [job[2] for job in batch]), [True, False, True])
    check("and gives each job its result",
          [p.value("SELECT result FROM get_job('steer', %s)", ids[n]) for n in (0, 4, 5)], [7, 4, 5])
    later = q.enqueue(9, "delay => '1 day'")
    q.move()
    check("a move leaves jobs and their history where get_job finds them",
          states(), ["completed", "retrying", "scheduled", "dead", "completed", "completed"])
    check("run_job", [p.value("SELECT run_job('steer', %s)", job) for job in [*ids[:4], later]],
          ["finished"] + ["ready"] * 4)
    check("cancel_job", [p.value("SELECT cancel_job('steer', %s)", job) for job in ids[:3]],
          ["finished", "cancelled", "cancelled"])
    check("a job that no node has", p.rows(f"""SELECT cancel_job('steer', id), run_job('steer', id),
        (SELECT count(*) FROM get_job('steer', id)) FROM CAST({NO_JOB} AS uuid) id"""), [("absent", "absent", 0)])
    check("cancel_jobs", p.value("SELECT cancel_jobs('steer', 'ready')"), 2)
    check("count_jobs", p.rows("SELECT * FROM count_jobs('steer', 'ready, completed, cancelled')"),
          [("ready", 0), ("completed", 3), ("cancelled", 4)])
    lonely = nodes[2].value("SELECT queen.enqueue('lonely', '1')")
    check("a queue that only one node has", p.value("SELECT cancel_job('lonely', %s)", lonely), "cancelled")


def during_a_move(proxy: Server, p: Session) -> None:
    """A delayed job is on neither node between the last two steps."""
    q = Queue(p, "between")
    job = q.enqueue(1, "delay => '1 day'")
    source, move = q.home(), f"'{uuid.uuid4()}'"
    for step in (f"begin_departure({source}, {move}, {(source + 1) % 3}, ARRAY[bucket('between')])",
                 f"set_state({source}, {move}, 'frozen')", f"seal({source}, {move})"):
        assert q.mover.move("SELECT FROM queen_proxy." + step) == "00000", step
    fresh = proxy.session()
    call = Background(fresh.value, "SELECT queen_cluster.cancel_job('between', %s)", job)
    until("it waits", lambda: not call.is_alive() or p.rows(
        "SELECT FROM pg_stat_activity WHERE pid = %s AND wait_event = 'PgSleep'", fresh.pid))
    q.mover.rows(f"SELECT queen_proxy.end_departure({source}, {move}, false)")
    check("a job that is being moved is not absent", call.result(), "cancelled")


def lists(p: Session, nodes: list[Session]) -> None:
    q = Queue(p, "listed")
    ids = spread(nodes, q.name, range(1, 10)) + spread(nodes, q.name, range(10, 12), ", 'high'")
    q.enqueue(12, "delay => '1 day'")
    check("list_jobs merges the nodes, and pages", pages(p, "list_jobs('listed', max_rows => 5)"),
          [[10, 11, 1, 2, 3], [4, 5, 6, 7, 8], [9, 12]])
    search = "list_jobs('listed', matching => '$ > 6', max_examined => 2)"
    check("a search that stops early loses nothing",
          (pages(p, search)[0][-1], sorted(found(p, search))), (None, [7, 8, 9, 10, 11, 12]))
    check("by ids", found(p, f"list_jobs('listed', message_ids => '{{{','.join(ids)}}}', max_rows => 4)"),
          [n for _, n in sorted(zip(ids, range(1, 12)))])

    for n, *delivery in q.take():
        p.rows("SELECT fail(%s, %s, %s)", *delivery, {1: "a", 2: "b", 3: "b", 4: "a"}.get(n, f"timeout after {n} ms"))
    nodes[0].rows("SELECT queen.enqueue('listed', '13'); SELECT queen.fail(message_id, receipt, 'b')"
                  " FROM queen.dequeue('listed')")
    causes = "SELECT cause, count FROM list_dead_causes('listed', max_rows => %s)"
    check("causes are added up", [p.rows(causes, n) for n in (9, 1)],
          [[("timeout after ? ms", 7), ("b", 3), ("a", 2)], [("timeout after ? ms", 7), (None, 5)]])
    check("their examples are the latest, with the ids of the cluster", p.column("""SELECT message
        FROM list_dead_causes('listed') WITH ORDINALITY JOIN search_dead('listed') ON dead_id = example_dead_id
        ORDER BY ordinality"""), [11, 13, 4])
    counts: list[int] = []
    after = None
    while after or not counts:
        count, after = p.rows("""SELECT sum(count), max(resume_after)
            FROM list_dead_causes('listed', after => %s, max_examined => 3)""", after)[0]
        counts.append(count)
    check("counting goes on only where it stopped", counts, [9, 3])
    check("search_dead", found(p, "search_dead('listed', 'timeout after ? ms', max_rows => 3)"), list(range(5, 12)))
    check("max_rows selects the oldest dead letters of the cluster",
          (p.rows("SELECT delete_dead('listed', before => 'infinity', max_rows => 2)"),
           p.rows("SELECT retry_dead('listed', error => 'timeout', max_rows => 4, delay => '0')"), q.messages()),
          ([(2,)], [(4,)], [5, 6, 7, 8]))
    check("without it, all", (p.value("SELECT retry_dead('listed', 'b')"), q.messages(),
                              p.value("SELECT delete_dead('listed', before => 'infinity')")), (2, [3, 13], 4))
    p.rows("SELECT enqueue('listed', '1') FROM generate_series(1, 101)")
    for _ in nodes:
        p.rows("SELECT fail(message_id, receipt) FROM dequeue('listed', 101)")
    check("search_dead is complete without max_rows", p.value("SELECT count(*) FROM search_dead('listed')"), 101)


def logs(p: Session, keys: list[str]) -> None:
    def push(messages: range) -> None:
        for n in messages:
            p.rows("SELECT push('seen', to_jsonb(%s), %s)", n, keys[n % 3])

    def follow() -> list[tuple[Any, ...]]:
        nonlocal after
        rows = p.rows("SELECT message, missed, resume_after FROM follow('seen', after => %s)", after)
        after = rows[-1][2]
        return [row[:2] for row in rows]

    after = "now"
    push(range(1))
    follow()
    push(range(1, 7))
    check("a follower sees the first messages of each node",
          follow(), [*((n, None) for n in range(1, 7)), (None, False)])
    check("list_messages", [found(p, f"list_messages('seen', 2, order_by => '{order}')")
                            for order in ("newest", "oldest", "partition")],
          [[6, 5, 4, 3, 2, 1, 0], [0, 1, 2, 3, 4, 5, 6], [0, 3, 6, 1, 4, 2, 5]])
    check("list_partitions", p.column("""SELECT b.partition FROM list_partitions('seen', 1) a,
        list_partitions('seen', 1, after => a.resume_after) b"""), [sorted(keys)[1]])
    watch = "SELECT message FROM follow('seen')"
    p.rows(watch)
    push(range(7, 10))
    check("follow", follow(), [(7, None), (8, None), (9, None), (None, False)])
    check("in a session that remembers", [p.column(watch), p.column(watch)], [[7, 8, 9], []])

    page = p.value("SELECT resume_after FROM list_messages('seen', 1)")
    move = "SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket('seen', %s)], '0')"
    Queue.mover.move(move, 0, 1, keys[0])
    check("a follower does not take moved messages for new ones", follow(), [(None, True)])
    check("and a list warns", "have moved" in notices(p, f"SELECT FROM list_messages('seen', after => '{page}')")[0])
    Queue.mover.move(move, 1, 0, keys[0])


def many_queues(p: Session, nodes: list[Session], keys: list[str]) -> None:
    """The session may have no rights but those of a producer and a consumer, in queues whose names begin with own."""
    p.rows("""SELECT declare_queue('own a', 'work', '{"keep_finished": "1 hour"}'), subscribe('own l', 'g')""")
    check("declared options reach all nodes",
          [n.value("SELECT declared ? 'keep_finished' FROM queen.describe_queues('own a')") for n in nodes], [True] * 3)
    wait = "CALL wait_any('{own a, own l, own b}', '{null, g, null}', '0')"
    check("wait_any times out", p.rows(wait), [([], [])])
    spread(nodes, "own a", range(2))
    spread(nodes, "own b", range(2, 3))
    p.rows("SELECT push('own l', '1', %s)", keys[1])
    check("and returns what is ready on any node",
          p.rows(wait), [(["own a", "own l", "own b"], ["default", "g", "default"])])
    for node in nodes:
        node.rows("SELECT queen.collect()")
    check("describe_queues", p.rows("SELECT kind, ready FROM describe_queues('own a')"), [("work", 2)])
    take = "SELECT message, message_id, receipt FROM dequeue_any('{own a, own b}', 9, '1h'"
    jobs = sorted(job for _ in nodes for job in p.rows(take + ")"))
    check("dequeue_any takes from all nodes", [job[0] for job in jobs], [0, 1, 2])
    p.rows("SELECT complete(%s, %s)", *jobs[2][1:])
    check("it completes on each, reports lost receipts, and then does not wait",
          p.rows(take + ", '1h', false, %s::uuid[], %s::uuid[], '{10, 11, 12}')",
                 [job[1] for job in jobs], [job[2] for job in jobs]), [(None, jobs[2][1], None)])
    check("with results", p.column("SELECT result FROM list_jobs('own a') ORDER BY message"), [10, 11])
    for number, node in enumerate(nodes):
        node.rows("SELECT queen.enqueue('own many', %s)", str(number))
    take = "SELECT message, message_id, receipt FROM dequeue_many('own many', 9, '1h'"
    jobs = sorted(job for _ in nodes for job in p.rows(take + ")"))
    p.rows("SELECT complete(%s, %s)", *jobs[2][1:])
    check("so does dequeue_many",
          p.rows(take + ", '1h', %s::uuid[], %s::uuid[])", [job[1] for job in jobs], [job[2] for job in jobs]),
          [(None, jobs[2][1], None)])
    check("which leaves no job", p.column("SELECT message FROM list_jobs('own many')"), [])


def limits_and_statistics(p: Session, watcher: Session, nodes: list[Session]) -> None:
    nodes[1].rows("SELECT queen.enqueue('held key', '1', key => 'a')")
    p.rows("""SELECT configure_key('held key', k, '{"max_in_flight_per_key": 0}') FROM unnest('{a, b, c}'::text[]) k""")
    check("list_key_limits", p.column("SELECT key FROM list_key_limits('held key', NULL, 'a', 1)"), ["b"])
    q = Queue(p, "held key")
    q.move()
    q.enqueue(2, "key => 'a'")
    check("a key is held on all nodes", q.messages(), [])
    check("the view says so", watcher.column("SELECT DISTINCT overridden FROM pg_stat_queen_limits"
                                             " WHERE queue = 'held key' AND key = 'a'"), [True])
    spread(nodes, "counted", range(4))
    consumers = "SELECT node, application_name, held FROM pg_stat_queen_consumers WHERE queue = 'counted'"
    p.rows("SET application_name = 'waiter'")
    p.rows("CALL wait_any('{counted}')")
    check("one who waits is a consumer on each node", watcher.rows(consumers), [(n, "waiter", 0) for n in range(3)])
    p.rows("SET application_name = 'worker'")
    Queue(p, "counted").take()
    check("and one who takes", watcher.rows(consumers), [(0, "worker", 2), (1, "worker", 1), (2, "worker", 1)])
    p.rows("RESET application_name")
    for node in nodes:
        node.rows("SELECT queen.collect()")
    check("jobs by state", watcher.value("SELECT sum(running) FROM pg_stat_queen_queues WHERE queue = 'counted'"), 4)
    until("throughput", lambda: watcher.column("SELECT added FROM throughput('counted', step => '1 hour')") == [4])


def producers(p: Session, own: Session, keys: list[str]) -> None:
    Queue(p, "own signed", "log", record_producer=True)
    q = Queue(p, "own signed jobs", record_producer=True)
    forged = json.dumps({"queen_producer": "postgres"})
    own.rows("SELECT push('own signed', '1', %s), push_outbox('own signed', '2', %s, %s)", keys[1], keys[2], forged)
    job = own.value("SELECT enqueue('own signed jobs', '1', delay => '1 day')")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    q.move()
    check("the producer is the application's role, also through the outbox and after a move",
          own.column("""SELECT headers ->> 'queen_producer' FROM list_messages('own signed')
              UNION ALL SELECT producer FROM get_job('own signed jobs', %s)""", job), ["own"] * 3)
    check("which may cancel and follow",
          own.rows("SELECT cancel_job('own signed jobs', %s), missed FROM follow('own signed', after => 'now')", job),
          [("cancelled", False)])
    for call in (f"SELECT get_job('steer', '{job}')", f"SELECT run_job('own a', '{job}')", "SELECT list_jobs('steer')",
                 "SELECT search_dead('steer')", "SELECT throughput('own a')", "SELECT dequeue_any('{own a, steer}')",
                 "CALL wait_any('{own a, steer}', timeout => '0')"):
        check(f"but not {call.split('(')[0]} beyond its rights", own.sqlstate(call), "42501")


def bad_input(p: Session) -> None:
    some = "ARRAY[gen_random_uuid()]"
    for statement, state in {
            f"SELECT get_job('none', {NO_JOB})": "42704", "SELECT cancel_job('steer', NULL)": "22004",
            f"SELECT run_job('seen', {NO_JOB})": "42809", "SELECT enqueue_many('many', '7')": "22023",
            "SELECT list_jobs('steer', after => 'j:1')": "22023", "SELECT list_jobs('steer', max_rows => 0)": "22023",
            "SELECT follow('seen', after => '{}}')": "22023",
            "SELECT list_dead_causes('listed', max_rows => 0)": "22023", "SELECT list_partitions('seen', 0)": "22023",
            "SELECT delete_dead('listed', max_rows => 1)": "22023", "SELECT cancel_jobs('steer')": "22023",
            f"SELECT delete_dead('listed', 'a', key => {NOTHING.format('text')})": "22004",
            f"SELECT retry_dead('listed', 'a', max_rows => {NOTHING.format('integer')})": "22004",
            f"SELECT cancel_jobs('steer', 'ready', {NOTHING.format('text')})": "22004",
            f"SELECT throughput({NOTHING.format('text')})": "00000",
            f"SELECT complete_batch({some}, {some}, '{{1, 2}}')": "22023",
            f"SELECT complete_batch({some}, {some})": "00000",
            f"SELECT dequeue_any('{{}}', message_ids => {some})": "22004", "SELECT dequeue_any('{}')": "00000",
            "SELECT dequeue_any(NULL)": "22004", "SELECT dequeue_any('{seen}')": "42809",
            "CALL wait_any(NULL)": "22004", "CALL wait_any('{null}')": "22004", "CALL wait_any('{a}', '{}')": "22023",
            "SELECT 1; CALL wait_any('{a}')": "2D000"}.items():
        check(statement, p.sqlstate(statement), state)


def steering(proxy: Server, p: Session, own: Session, watcher: Session, nodes: list[Session], keys: list[str]) -> None:
    ways_in(p)
    by_id(p, nodes)
    during_a_move(proxy, p)
    lists(p, nodes)
    logs(p, keys)
    many_queues(own, nodes, keys)
    limits_and_statistics(p, watcher, nodes)
    producers(p, own, keys)
    bad_input(p)
    check("verify", [node.rows("SELECT * FROM queen.verify()") for node in nodes], [[]] * 3)
