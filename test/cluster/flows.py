"""Flows through a proxy: the calls, what would span nodes, moves, and removing a node."""
import json
from typing import Any

from servers import Background, Server, Session, Site, check, join, run_test, until

FLOW = "SELECT message_id FROM enqueue_flow(%s)"
MOVE = "SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket(%s)], '1 h')"
MISSING_OK = '{"missing_ok": true}'
STEPS = "SELECT step, state FROM list_steps(%s, %s)"


def jobs(*each: dict[str, object]) -> str:
    return json.dumps([{"message": 1, **job} for job in each])


def take(p: Session, queue: str) -> Any:
    return p.rows("SELECT message_id, receipt FROM dequeue(%s, 1, '1 h', '2 min')", queue)[0]


def stored(nodes: list[Session], table: str) -> list[int]:
    return [n.value(f"SELECT count(*) FROM queen.{table}") for n in nodes]


def calls(proxy: Server, nodes: list[Session], queues: list[str]) -> None:
    p, web, worker = (proxy.proxy(user) for user in ("postgres", "web", "worker"))
    a, b = queues
    _, last = web.column(FLOW, jobs({"queue": a, "name": "a"}, {"queue": b, "needs": ["a"], "key": "k"}))
    check("a flow goes to the node of its keys", stored(nodes, "messages"), [0, 2])
    check("its queues are on all nodes", stored(nodes, "queues"), [2, 2])
    p.rows("""SELECT configure(%s, '{"keep_finished": "1 day"}')""", b)
    check("count_jobs is as on one server", *(s.rows(f"SELECT * FROM {schema}.count_jobs(%s)", b)
                                              for s, schema in ((p, "queen_cluster"), (nodes[1], "queen"))))
    check("list_jobs", p.column("SELECT message_id FROM list_jobs(%s, 'waiting')", b), [last])
    until("the view", lambda: p.value("SELECT sum(waiting) FROM pg_stat_queen_queues") == 1)
    check("list_nodes counts a waiting job", p.column("SELECT lag FROM list_nodes()"), [0, 2])
    check("wait_job times out", web.rows("CALL wait_job(%s, %s, '30 ms')", b, last), [("waiting", None, None)])
    waiter = proxy.proxy("web")
    waiting = Background(waiter.rows, "CALL wait_job(%s, %s, '1 h')", b, last)
    until("a sleep without a snapshot", lambda: p.rows("""SELECT FROM pg_stat_activity
        WHERE pid = %s AND wait_event = 'Extension' AND backend_xmin IS NULL""", waiter.pid))

    worker.rows("SELECT complete(%s, %s, '7')", *take(worker, a))
    job = take(worker, b)
    check("the needs", worker.value("SELECT result #> '{jobs, 0, result}' FROM await_step(%s, %s, 'needs')", *job), 7)
    check("begin_step and had_passed",
          worker.rows("SELECT begin_step(%s, %s, 'paid'), had_passed(%s, %s, 'paid')", *job, *job), [("begun", False)])
    check("save_step", [worker.value("SELECT save_step(%s, %s, 'paid')", *job) for _ in "12"], [True, False])
    children = "SELECT duplicate FROM {}.enqueue_children(%s, %s, 'parts', %s)"
    for session, schema in ((p, "queen_cluster"), (nodes[1], "queen")):
        error = session.error(children.format(schema), *job, jobs({}, {"queue": a, "key": "k"}))
        check(f"{schema} refuses a child of another node", (error[:5], "Children stay" in error), ("QN005", True))
    children, part = children.format("queen_cluster"), jobs({"queue": "parts"})
    check("children need a producer", worker.sqlstate(children, *job, part), "42501")
    check("nothing was added", stored(nodes, "messages") + stored(nodes, "queues"), [0, 1, 2, 2])
    check("children, and the same again", [p.value(children, *job, part) for _ in "12"], [False, True])
    check("their queue is on all nodes", stored(nodes, "queues"), [3, 3])
    check("await_step", worker.value("SELECT outcome FROM await_step(%s, %s, 'parts')", *job), "waiting")
    worker.rows("SELECT complete(%s, %s)", *take(worker, "parts"))
    worker.rows("SELECT await_step(%s, %s, 'ok', '1 h')", *take(worker, b))
    check("list_steps", web.rows(STEPS, b, last), nodes[1].rows(STEPS.replace("list", "queen.list"), b, last))
    check("a signal for no job", web.sqlstate("SELECT signal_job(%s, %s, 'ok')", a, last), "42704")
    check("signal_job", [web.value("SELECT signal_job(%s, %s, 'ok', options => %s)", queue, last, options)
                         for queue, options in ((b, None), (b, None), (a, MISSING_OK))],
          ["signalled", "too_late", "absent"])
    job = take(worker, b)
    check("load_steps", worker.value("SELECT load_steps(%s, %s) -> 'woken_by' ->> 'step'", *job), "ok")
    check("step_key", worker.value("SELECT step_key(%s, 'paid')", last),
          nodes[1].value("SELECT queen.step_key(%s, 'paid')", last))
    worker.rows("SELECT complete(%s, %s, '8')", *job)
    check("wait_job returns the result", waiting.result(), [("completed", 8, None)])
    check("or says that there is no job", web.value("CALL wait_job(%s, %s)", a, last), "absent")
    for call, state in (("CALL wait_job(%s, %s, options => '{\"a\": 1}')", "22023"),
                        ("CALL wait_job(%s, %s, NULL)", "22004"), ("SELECT; CALL wait_job(%s, %s)", "2D000")):
        check(call, web.sqlstate(call, b, last), state)


def by_key(p: Session, queues: list[str]) -> None:
    for queue in queues:
        p.rows("SELECT enqueue(%s, '1', dedup_key => 'order')", queue)
        check("signal_by_key", [p.value("SELECT signal_by_key(%s, %s, 'ok', options => %s)", queue, key, options)
                                for key, options in (("order", None), ("other", MISSING_OK))], ["signalled", "absent"])
        check("for no job", p.sqlstate("SELECT signal_by_key(%s, 'other', 'ok')", queue), "42704")
        job = take(p, queue)
        p.rows("""SELECT save_step(%s, %s, 'ship', NULL, '{"failure": 1}')""", *job)
        p.rows("SELECT fail(%s, %s)", *job)
        check("forget_failure", [p.value("SELECT forget_failure(%s, %s, 'ship')", queue, job[0]) for _ in "12"], [1, 0])
        p.rows("SELECT cancel_job(%s, %s)", queue, job[0])


def refusals(p: Session, nodes: list[Session], queues: list[str]) -> None:
    a, b = queues
    for field, value in {"key": "k", "dedup_key": "k", "delay": 3600, "headers": {"queen_key": "k"}}.items():
        flow = jobs({"queue": a, "key": "k"}, {"queue": b, field: value})
        check(f"{field} in a queue of another node",
              (p.sqlstate(FLOW, flow), nodes[0].sqlstate("SELECT queen.enqueue_flow(%s)", flow)), ("0A000", "QN005"))
    for odd in (None, "[]", "1", "{}", "[1]", jobs({"key": "k"}), jobs({"queue": ""}), jobs({"queue": 1, "key": "k"}),
                jobs({"queue": a, "name": "a", "needs": ["a"]})):
        check(f"{odd} is as on one server",
              p.sqlstate(FLOW, odd), nodes[0].sqlstate("SELECT queen.enqueue_flow(%s)", odd))
    check("nothing was added", stored(nodes, "messages") + stored(nodes, "log_timers"), [0] * 4)
    ids = p.column(FLOW, jobs({"queue": b, "name": "x", "delay": 3600}, {"queue": a, "needs": ["x"], "key": "k"}))
    check("a linked job is delayed on any node", stored(nodes, "messages"), [2, 0])
    p.rows("SELECT cancel_job(%s, %s)", a, ids[1])
    until("its cancellation", lambda: stored(nodes, "messages") == [0, 0])


def moves(proxy: Server, nodes: list[Session], queue: str) -> None:
    p, move = proxy.proxy(), "0" * 32
    delayed = p.value("SELECT enqueue(%s, '1', delay => '1 day')", queue)
    p.rows("SELECT signal_job(%s, %s, 'early', '5')", queue, delayed)
    nodes[0].rows("SELECT queen_node.begin_departure(%s, 1, ARRAY[queen.bucket(%s)])", move, queue)
    nodes[0].rows("SELECT queen_node.set_state(%s, 'frozen')", move)
    check("a delayed job takes no signal during its hand-over",
          nodes[0].sqlstate("SELECT queen.signal_job(%s, %s, 'late')", queue, delayed), "QN005")
    nodes[0].move("SELECT queen_node.seal(%s)", move)
    nodes[0].rows("CALL queen.maintain()")
    nodes[0].rows("SELECT queen_node.end_departure(%s, false)", move)
    check("an early signal outlasts a failed move", p.rows(STEPS, queue, delayed), [("early", "signalled")])
    p.rows(MOVE, 0, 1, queue)
    p.rows("SELECT run_job(%s, %s)", queue, delayed)
    job = take(p, queue)
    check("and moves with its job", nodes[1].value("SELECT result FROM queen.await_step(%s, %s, 'early')", *job), 5)

    p.rows("SELECT await_step(%s, %s, 'ok')", *job)
    check("a waiting job keeps its node", "waiting jobs" in p.error("CALL remove_node(1, 1024)"))
    p.rows("SELECT signal_job(%s, %s, 'ok')", queue, delayed)
    job = take(p, queue)
    p.rows("SELECT enqueue_children(%s, %s, 'c', %s)", *job, jobs({}))
    p.rows("SELECT await_step(%s, %s, 'c')", *job)
    check("its flow goes on without buckets", [p.value("SELECT complete(%s, %s)", *take(p, queue)) for _ in "12"],
          [True, True])
    check("verify", p.rows("SELECT * FROM verify()"), [])
    check("then the node can go", p.error("CALL remove_node(1)"), "")


def test(site: Site) -> None:
    servers = site.nodes(2, "queen.collect_interval = 1s")
    # without a forwarder, which would end the move that the test makes by hand
    proxy = site.server()
    for server in site.servers:
        server.session().rows("CREATE ROLE web LOGIN; CREATE ROLE worker LOGIN")
    p, nodes = proxy.proxy(), [server.session() for server in servers]
    nodes[1].rows("SELECT nextval('queen.queue_ids') FROM generate_series(1, 9)")
    join(p, servers)
    p.rows("CALL rebalance(1024)")
    p.rows("SELECT grant_producer('web'), grant_consumer('worker')")
    queues = p.keys()
    calls(proxy, nodes, queues)
    by_key(p, queues)
    refusals(p, nodes, queues)
    moves(proxy, nodes, queues[0])


run_test(test)
