"""Workers in a cluster."""

import os
import threading
from collections import defaultdict
from contextlib import suppress
from functools import partial

import psycopg
import pytest
from servers import Background
from support import PATIENCE, Reports, until

import pg_queen
from pg_queen import NewMessage, WrongNode


def await_waits(worker):
    """Returns the worker's loops by their nodes, once it is connected to both."""
    until(lambda: worker._supervisor and sum(it.seen > 0 and it.conn.is_busy for it in worker._supervisor.loops) == 2)
    return {loop.node: loop for loop in worker._supervisor.loops}


def test_a_worker_on_a_proxy_warns_without_the_option(rig, name, jobs, drain, caplog):
    jobs.work(name)(print)
    drain(cluster=True)
    drain(rig.nodes[0].dsn)
    assert not caplog.text
    drain()
    assert caplog.text.count("--cluster") == 1


@pytest.mark.parametrize("of_worker, of_handler", [(1, None), (5, 1)])
def test_nodes_with_endless_work_share_one_slot(rig, name, jobs, start, of_worker, of_handler):
    slot, seen = threading.Lock(), []

    @jobs.work(name, concurrency=of_handler)
    def handler(job):
        is_alone = slot.acquire(blocking=False)
        rig.put(job.node, name, 0)
        seen.append(job.node if is_alone else "overlap")
        slot.release()

    for node in (0, 1):
        rig.put(node, name, 0, 0)
    start(cluster=True, concurrency=of_worker)
    until(lambda: "overlap" in seen or min(seen.count(0), seen.count(1)) >= 10)
    assert "overlap" not in seen


def test_a_burst_includes_what_handlers_send_to_other_nodes(rig, name, jobs, drain):
    seen = []

    @jobs.work(name)
    def handler(job):
        seen.append(job.node)
        if job.message:
            rig.put(1 - job.node, name, job.message - 1)

    rig.put(0, name, 9)
    drain(cluster=True)
    assert seen == [0, 1] * 5


def test_work_and_what_it_sends_commit_with_the_job(rig, cluster, name, jobs, drain):
    follow_up = name + "next"

    @jobs.work(name)
    async def handler(job):
        async with cluster.transaction_async(job) as conn:
            await conn.execute("INSERT INTO effects VALUES (%s, %s)", [name, job.attempt])
            await pg_queen.aio.enqueue(conn, follow_up, job.attempt)
            await job.complete_async(conn)
            if job.attempt == 1:
                raise pg_queen.Retry(0)

    rig.put(1, name, 0)
    drain(cluster=True)
    assert rig.on_nodes("SELECT n FROM effects WHERE queue = %s", name) == rig.jobs(follow_up) == [[], [2]]
    assert rig.jobs(name) == [[], []]


def test_a_transaction_refuses_what_belongs_elsewhere(rig, db, stale_map, cluster, name, jobs, start):
    taken, done = Reports(), threading.Event()
    jobs.work(name)(lambda job: taken.put(job) or done.wait(PATIENCE))
    moved = rig.name_on(0, name + "moved")
    pg_queen.declare_queue(cluster, moved)
    rig.move(moved, 0, 1)
    own, log = rig.name_on(0, name), name + "log"
    rig.put(0, name, 0)
    start(cluster=True)
    job = taken.next()
    try:
        with pytest.raises(WrongNode, match="is on node 0"):
            job.complete(db)
        with pytest.raises(pg_queen.Error, match="cannot commit"), cluster.transaction(job) as conn:
            with suppress(psycopg.Error):
                conn.execute("SELECT 1 / 0")
        with cluster.transaction(job) as conn:
            with pytest.raises(WrongNode):
                pg_queen.enqueue(conn, moved, 1, dedup_key="k")
            with pytest.raises(WrongNode):
                pg_queen.push_many(conn, log, [NewMessage(2, own), NewMessage(2, moved)])
            with pytest.raises(WrongNode, match="no proxy"):
                pg_queen.push_outbox(conn, log, 3)
            pg_queen.push(conn, log, 4, partition=own)
            pg_queen.enqueue(conn, own, 5, dedup_key="k")
        with psycopg.connect(cluster.conninfo(job)) as conn:
            job.complete(conn)
    finally:
        done.set()
    assert (rig.proxy.session().drain(log), rig.jobs(own), rig.jobs(moved)) == ([4], [[5], []], [[], []])


def test_sending_in_a_transaction_takes_one_statement(rig, cluster, name, other, jobs, drain):
    @jobs.consume(name)
    def handler(message):
        if (message.message, message.attempt) == (2, 1):
            rig.sql("SELECT drop_queue(%s)", other.name)
        with cluster.transaction(message) as conn:
            if message.message == 1:
                conn.execute("SET LOCAL log_statement = 'all'")
            try:
                pg_queen.enqueue(conn, other.name, message.message)
            except WrongNode:
                raise pg_queen.Retry(0) from None
            pg_queen.push(conn, name + "next", 0, partition=message.partition)
            message.ack(conn)

    pg_queen.push_many(cluster, name, range(3), partition=rig.name_on(0))
    drain(cluster=True)
    assert "queen.push(" in rig.nodes[0].log() and "SAVEPOINT" not in rig.nodes[0].log()
    assert rig.jobs(other.name) == [[2], []]


def test_order_holds_while_a_node_joins_and_leaves(rig, cluster, name, jobs, start):
    seen, nodes, done = defaultdict(list), set(), threading.Event()

    @jobs.consume(name)
    def handler(message):
        seen[message.partition].append(message.message)
        nodes.add(message.node)

    def produce():
        count = 0
        while not done.wait(0.02):
            pg_queen.push_many(cluster, name, [NewMessage(count, f"p{n}") for n in range(20)])
            count += 1
        return count

    worker = start(cluster=True)
    producer = Background(produce)
    added = rig.site.server("queen.node = 2")
    added.session().rows("CREATE ROLE shop")
    rig.sql("SELECT add_node(2, %s)", added.dsn)
    rig.sql("CALL rebalance(512, '1 hour')")
    until(lambda: 2 in nodes)
    rig.sql("CALL remove_node(2, 512, '1 hour')")
    done.set()
    count = producer.result()
    until(lambda: sum(map(len, list(seen.values()))) >= 20 * count)
    until(lambda: len(worker._supervisor.loops) == 2)
    worker.finish()
    added.stop()
    assert list(seen.values()) == [list(range(count))] * 20


def test_a_moved_partition_waits_for_its_old_handler(rig, cluster, name, jobs, start):
    events, done, key = Reports(), threading.Event(), rig.name_on(0)

    @jobs.consume(name)
    def handler(message):
        events.put((message.node, done.is_set()))
        done.wait(PATIENCE)

    pg_queen.push(cluster, name, 1, partition=key)
    worker = start(cluster=True)
    assert events.next() == (0, False)
    rig.move(key, 0, 1, patience="0")
    until(lambda: worker._supervisor.slots.waiting)
    done.set()
    assert events.next() == (1, True)


def test_a_missing_group_is_subscribed_on_all_nodes(rig, cluster, name, jobs, start):
    seen = Reports()
    jobs.consume(name, group="g")(seen.put)
    worker = start(cluster=True)
    await_waits(worker)
    rig.sql("SELECT unsubscribe(%s, 'g')", name)
    pg_queen.push(cluster, name, 1)
    seen.next()
    until(lambda: rig.on_nodes("SELECT consumer_group FROM queen.list_groups(%s)", name) == [["g"], ["g"]])


def test_a_hung_node_keeps_no_slot(rig, name, jobs, start):
    seen, go = Reports(), threading.Event()
    jobs.work(name)(lambda job: seen.put(job.message) or go.wait(PATIENCE))
    worker = start(cluster=True, concurrency=1)
    loops = await_waits(worker)
    rig.put(1, name, 1, 2)
    first = seen.next()
    with rig.nodes[1].hung():
        go.set()
        until(lambda: loops[1].conn.is_busy)
        rig.put(0, name, 9)
        assert seen.next() == 9
    assert first + seen.next() == 3


def test_a_hung_node_does_not_hold_up_the_stop(rig, name, jobs, start, monkeypatch):
    monkeypatch.setattr("pg_queen._worker.supervisor._PARTING_TIME", 0.1)
    jobs.work(name)(print)
    worker = start(cluster=True, stop_timeout=3600)
    await_waits(worker)
    with rig.nodes[1].hung():
        worker.finish()


def test_a_node_that_was_away_at_the_start_gets_the_declarations(rig, name, jobs, start, drain, caplog):
    seen, queue = Reports(), rig.name_on(1, name)
    jobs.work(queue, options={"max_delivery_attempts": 7})(seen.put)
    jobs.cron(queue, "rule", "0 0 29 2 *")
    rig.nodes[1].stop()
    try:
        drain(cluster=True)
        assert "node 1 is away, and may still have messages" in caplog.text
        rig.put(0, queue, 1)
        start(cluster=True)
        assert seen.next().node == 0
    finally:
        rig.nodes[1].start()
        rig.await_nodes()
    query = "SELECT options -> 'max_delivery_attempts' FROM queen.describe_queues(%s)"
    until(lambda: rig.on_nodes(query, queue) == [[7], [7]] and rig.sql("SELECT 1 FROM list_cron_rules(%s)", queue))
    rig.put(1, queue, 2)
    assert seen.next().node == 1


def test_messages_flow_without_the_proxy(rig, cluster, name, jobs, start, caplog):
    seen, keys = Reports(), [rig.name_on(0), rig.name_on(1)]
    jobs.consume_batch(name)(seen.put)
    start(cluster=True)
    pg_queen.push(cluster, name, 0)
    seen.next()
    rig.proxy.stop()
    try:
        until(lambda: caplog.text.count("going on with the last one") == 2)
        for node, key in enumerate(keys):
            pg_queen.push(cluster, name, 0, partition=key)
            assert seen.next()[0].node == node
    finally:
        rig.proxy.start()
        rig.await_nodes()


def test_a_running_job_is_repeated_on_the_standby_that_took_over(rig, cluster, name, jobs, start):
    seen, go, queue, old = Reports(), threading.Event(), rig.name_on(1, name), rig.nodes[1]
    jobs.work(queue)(lambda job: seen.put(job.message) or go.wait(PATIENCE))
    pg_queen.enqueue(cluster, queue, 1, key="k")
    start(cluster=True)
    assert seen.next() == 1
    rig.nodes[1] = new = old.backup(standby=True)
    new.start()
    new.promote_after(old)
    old.stop()
    go.set()
    rig.sql("SELECT add_node(1, %s)", new.dsn)

    def enqueue():
        with suppress(pg_queen.CannotConnect):
            return pg_queen.enqueue(cluster, queue, 2, key="k")

    until(enqueue)
    assert {seen.next(), seen.next()} == {1, 2}
    until(lambda: rig.jobs(queue) == [[], []])


def test_clients_follow_an_address_that_moves_while_the_old_primary_runs(rig, cluster, name, jobs, start):
    ports, key, old = Reports(), rig.name_on(0), rig.nodes[0]

    @jobs.consume(name)
    def handler(message):
        with cluster.transaction(message) as conn:
            port = conn.execute("SHOW port").fetchone()[0]
            message.ack(conn)
        ports.put(int(port))

    start(cluster=True)
    pg_queen.push(cluster, name, 1, partition=key)
    assert ports.next() == old.port
    known = cluster._maps[os.getpid()]
    epoch = known.owners[0].epoch
    rig.nodes[0] = new = old.backup(standby=True)
    new.start()
    new.promote_after(old)
    rig.proxy.stop()
    os.symlink(f".s.PGSQL.{new.port}", f"{rig.site.directory}/moving")
    os.rename(f"{rig.site.directory}/moving", f"{rig.site.directory}/.s.PGSQL.{old.port}")
    rig.proxy.start()
    until(lambda: any(owner.node.number == 0 and owner.epoch > epoch for owner in known.owners))
    pg_queen.push(cluster, name, 2, partition=key)
    assert ports.next() == new.port


@pytest.mark.parametrize("as_step", [True, False])
def test_a_cluster_lends_the_transaction_of_a_step_or_handler(rig, name, jobs, start, cluster, as_step):
    def write(conn):
        return conn.execute("INSERT INTO effects VALUES (%s, 1)", [name]).rowcount

    work = partial(jobs.work, name, options={"keep_finished": "1 day"})
    if as_step:
        work()(lambda job: [job.transaction("write", write, using=cluster), job.wait_for_signal("go")][0])
    else:
        work(transaction=cluster)(lambda job, conn: write(conn))
    await_waits(start(cluster=True))
    job_id = pg_queen.enqueue(cluster, name, 1, dedup_key="key")
    assert pg_queen.signal_by_key(cluster, name, "key", "go") == "signalled" or not as_step
    assert pg_queen.wait_job(cluster, name, job_id, PATIENCE).result == 1
    assert sorted(rig.on_nodes("SELECT n FROM effects WHERE queue = %s", name)) == [[], [1]]


def test_a_flow_runs_on_its_node(rig, name, jobs, start, cluster):
    @jobs.work(name, options={"keep_finished": "1 day"})
    def handler(job):
        if job.message:
            return job.message
        insert, flow = "INSERT INTO effects VALUES (%s, 1)", [pg_queen.NewJob(1, queue=f"{name}1")]
        job.transaction("write", lambda conn: conn.execute(insert, [name]).rowcount, using=cluster)
        job.transaction("flow", lambda conn: len(pg_queen.enqueue_flow(conn, flow)), using=cluster)
        job.children("new", [pg_queen.NewJob(1, queue=f"{name}2")], timeout=0)
        return [job.needs()["a"].result, job.children("b", [2])[0].result, job.wait_for_signal("c")]

    await_waits(start(cluster=True))
    flow = [pg_queen.NewJob(1, name="a"), pg_queen.NewJob(None, needs=["a"])]
    _, last = pg_queen.enqueue_flow(cluster, flow, queue=name)
    assert pg_queen.signal_job(cluster, name, last, "c", 3) == "signalled"
    assert pg_queen.wait_job(cluster, name, last, PATIENCE).result == [1, 2, 3]
    assert len(pg_queen.list_steps(cluster, name, last, only="steps")) == 6
    assert rig.on_nodes("SELECT count(*) FROM queen.describe_queues() WHERE queue ^@ %s", name) == [[3], [3]]
    assert sorted(rig.on_nodes("SELECT n FROM effects WHERE queue = %s", name)) == [[], [1]]
