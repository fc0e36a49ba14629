"""Producers in a cluster."""

import asyncio
import os
from contextlib import suppress

import psycopg
import pytest
from servers import PATIENCE, Background
from support import Scrambler, until

import pg_queen
from pg_queen import CannotConnect, Cluster, NewJob, NewMessage, OutcomeUnknown
from pg_queen._cluster.links import Node
from pg_queen._cluster.routing import bucket

TENANT = "00000000-0000-0000-0000-000000000007"


def succeeds(call, *args, **kwargs):
    with suppress(CannotConnect):
        return call(*args, **kwargs)


def test_buckets_are_those_of_the_server(db):
    for partition in ("Default", "a", "x" * 255, "größe🐝" * 9):
        expected = db.execute("SELECT queen.bucket('größe', %s)", [partition]).fetchone()
        assert (bucket("größe", partition, "UTF8"),) == expected


def test_the_proxy_places_names_that_the_server_converts(rig):
    for node in rig.nodes:
        node.session().rows("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
        node.session(database="latin").rows("CREATE EXTENSION queen_cluster CASCADE")
    dsns, proxy = [node.dsn.replace("=app", "=latin") for node in rig.nodes], rig.nodes[0].proxy(database="latin")
    for number, dsn in enumerate(dsns):
        proxy.rows("SELECT add_node(%s, %s)", number, dsn)
    proxy.rows("CALL rebalance(512)")
    with Cluster(dsns[0]) as cluster:
        for queue in (f"größe{n}" for n in range(12)):
            pg_queen.declare_queue(cluster, queue)
            pg_queen.enqueue(cluster, queue, 1, key="k")
            home = rig.nodes[proxy.value("SELECT node_of(%s)", queue)].session(database="latin")
            assert home.column("SELECT message FROM queen.list_jobs(%s)", queue) == [1]
    for node in rig.nodes:
        node.session().rows("DROP DATABASE latin WITH (FORCE)")


def test_a_batch_is_split_and_keeps_its_order(rig, cluster, name):
    keys = [rig.name_on(0, "ü"), None]
    batch = [NewMessage(n if n % 3 else b"x", keys[n % 2], headers={"n": n}) for n in range(8)]
    ids = pg_queen.push_many(cluster, name, batch, partition=rig.name_on(1))
    ids += asyncio.run(pg_queen.aio.push_many(cluster, name, batch, partition=rig.name_on(1)))
    found = rig.on_nodes("SELECT message_id::text FROM queen.pop(%s, 'g', 100, auto_ack => true)", name)
    assert found == [list(map(str, ids[node::2])) for node in (0, 1)]


def test_a_call_outlasts_the_loss_of_its_prepared_statement(rig, cluster, name, monkeypatch):
    def reuse_after_reset(node, kind):
        if conn := reuse(node, kind):
            conn.pgconn.exec_(b"DEALLOCATE ALL")
        return conn

    reuse = Node.reuse
    monkeypatch.setattr(Node, "reuse", reuse_after_reset)
    for n in range(10):
        pg_queen.enqueue(cluster, name, n, key="k")
    assert sorted(rig.jobs(name)) == [[], list(range(10))]


def test_only_plain_jobs_are_spread(rig, cluster, name):
    queue = rig.name_on(1, name)
    for n in range(10):
        for option in ({"key": "k"}, {"dedup_key": n}, {"delay": 3600}, {"headers": {"queen_key": "k"}}):
            job_id = pg_queen.enqueue(cluster, queue, n, **option)
            pg_queen.enqueue_many(cluster, queue, [n, NewJob(n, **option)])
    assert rig.jobs(queue)[0] == []
    assert pg_queen.get_job(cluster, queue, job_id).message == 9
    assert pg_queen.cancel_job(cluster, queue, job_id) == "cancelled"
    for n in range(40):
        pg_queen.enqueue(cluster, name, n, headers={"a": "b"})
    assert all(rig.jobs(name))


def test_a_refused_call_follows_the_move(rig, stale_map, cluster, name):
    queue, moved = rig.name_on(1, name + "w"), rig.name_on(1)
    pg_queen.declare_queue(cluster, queue)
    pg_queen.declare_queue(cluster, name, "log")
    rig.move(moved, 1, 0)
    pg_queen.push_many(cluster, name, [1, 2], partition=moved)
    assert sorted(rig.proxy.session().drain(name)) == [1, 2]
    rig.move(moved, 0, 1)
    rig.move(queue, 1, 0)
    asyncio.run(pg_queen.aio.enqueue(cluster, queue, 3, key="k"))
    assert rig.jobs(queue) == [[3], []]


def test_the_outbox_commits_with_the_transaction(rig, db, cluster, name, other):
    pg_queen.declare_queue(cluster, name)
    for n in (1, 2):
        with db.transaction(force_rollback=n == 1):
            pg_queen.enqueue_outbox(db, name, n, key="k", delay=3600, priority="high", type="mail")
            pg_queen.push_outbox(db, other.name, n, partition="p")
    assert until(lambda: sum(rig.jobs(name), [])) == until(lambda: rig.proxy.session().drain(other.name)) == [2]
    assert db.execute("SELECT headers->>'queen_type' FROM queen_cluster.list_jobs(%s)", [name]).fetchone() == ("mail",)
    with pytest.raises(pg_queen.EncodeError, match="only JSON"):
        pg_queen.push_outbox(db, name, b"")


def test_password_and_tenant_reach_the_nodes(rig, name, jobs, drain):
    rig.everywhere("CREATE ROLE shop LOGIN PASSWORD 'a b'; GRANT SET ON PARAMETER queen.tenant TO shop")
    for node in rig.nodes:
        with open(f"{node.data}/pg_hba.conf", "w") as file:
            file.write("local all shop scram-sha-256\nlocal all all trust\nlocal replication all trust\n")
        node.set("work_mem", "5MB")  # waits for the reload

    def connect():
        conn = psycopg.connect("user=shop password='a b'")
        conn.execute(f"SET queen.tenant = '{TENANT}'")
        return conn

    with Cluster(connect) as cluster:
        with pytest.raises(pg_queen.NotAllowed, match=r"queen_cluster\.grant_producer"):
            pg_queen.enqueue(cluster, name, 0)
        rig.sql("CREATE USER MAPPING FOR shop SERVER queen_cluster OPTIONS (password 'a b')")
        rig.sql("SELECT grant_producer('shop'), grant_consumer('shop')")
        for node in (0, 1):
            pg_queen.push(cluster, name, node, partition=rig.name_on(node))
        seen = []

        @jobs.consume(name)
        def handler(message):
            with connect() as on_proxy, pytest.raises(pg_queen.WrongNode):
                message.ack(on_proxy)
            with cluster.transaction(message) as conn:
                pg_queen.enqueue(conn, name + "next", 1)
                message.ack(conn)
                seen.extend(conn.execute("SELECT current_user::text, current_setting('queen.tenant')"))

        drain(connect, cluster=True)
    assert seen == [("shop", TENANT)] * 2


def test_a_client_keeps_its_own_files_and_settings(rig, name, tmp_path, monkeypatch):
    (tmp_path / "services").write_text("[one]\n" + rig.nodes[1].dsn.replace(" ", "\n"))
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    with Cluster("options='-c search_path=shop' sslrootcert=own.crt") as cluster:
        pg_queen.declare_queue(cluster, name)
        node = Node(1, cluster._maps[os.getpid()].proxy, 1, PATIENCE)
    node.follow({"service": "one", "options": "-c work_mem=7MB"}, 1)
    assert node.keywords()["sslrootcert"] == "own.crt"
    with node.connect_for_worker() as conn:
        query = "SELECT current_setting('search_path'), current_setting('work_mem')"
        assert conn.execute(query).fetchone() == ("shop", "7MB")


def test_idle_connections_are_closed(rig, name, monkeypatch):
    query = "SELECT 1 FROM pg_stat_activity WHERE application_name = %s AND query LIKE '%%routed%%'"
    monkeypatch.setattr("pg_queen._cluster.links._LONGEST_IDLE", 3600)
    with Cluster(f"application_name={name}") as cluster:
        pg_queen.enqueue(cluster, name, 1)
        assert any(rig.on_nodes(query, name))
        monkeypatch.setattr("pg_queen._cluster.links._LONGEST_IDLE", 0)
        until(lambda: not any(rig.on_nodes(query, name)))


def test_a_stopped_node_fails_only_its_own_calls(rig, stale_map, cluster, name):
    keys, log = [rig.name_on(0), rig.name_on(1)], name + "log"
    pg_queen.declare_queue(cluster, name)
    pg_queen.push(cluster, log, 1, partition=keys[1])
    rig.nodes[1].stop()
    try:
        for n in range(40):
            pg_queen.enqueue(cluster, name, n)
        with pytest.raises(CannotConnect, match="node 1"):
            pg_queen.push(cluster, log, 2, partition=keys[1])
    finally:
        rig.nodes[1].start()
        rig.await_nodes()
    until(lambda: succeeds(pg_queen.push, cluster, log, 3, partition=keys[1]))
    assert rig.proxy.session().drain(log) == [1, 3]
    assert rig.jobs(name) == [list(range(40)), []]


def test_a_batch_that_has_reached_some_nodes_does_not_pass_for_unsent(rig, stale_map, cluster, name):
    keys, admin = [rig.name_on(0), rig.name_on(1)], rig.nodes[1].session(database="postgres")
    pg_queen.declare_queue(cluster, name, "log")
    admin.rows("ALTER DATABASE app ALLOW_CONNECTIONS false")
    try:
        rig.sql("ALTER SERVER queen_cluster VERSION 'reconnect'")  # its sessions keep their maps
        with pytest.raises(OutcomeUnknown, match="Other nodes have committed"):
            pg_queen.push_many(cluster, name, [NewMessage(node, key) for node, key in enumerate(keys)])
    finally:
        admin.rows("ALTER DATABASE app ALLOW_CONNECTIONS true")
        rig.await_nodes()
    assert rig.proxy.session().drain(name) == [0]


def test_a_call_to_a_hung_node_ends_when_the_proxy_notices(rig, cluster, name):
    key = rig.name_on(1)
    pg_queen.push(cluster, name, 1, partition=key)
    try:
        with rig.nodes[1].hung():
            call = Background(asyncio.run, pg_queen.aio.push(cluster, name, 2, partition=key))
            until(lambda: cluster._maps[os.getpid()].nodes[1]._deadlines)
            rig.proxy.set("queen_cluster.node_timeout", "1s")
            with pytest.raises(OutcomeUnknown, match="node 1"):
                call.result()
            with pytest.raises(CannotConnect):
                pg_queen.push(cluster, name, 3, partition=key)
    finally:
        rig.proxy.set("queen_cluster.node_timeout", "1h")
        rig.await_nodes()
    until(lambda: succeeds(pg_queen.push, cluster, name, 4, partition=key))


def test_without_the_proxy_a_hung_node_costs_one_timeout(rig, cluster, name):
    queue = rig.name_on(1, name)
    pg_queen.enqueue(cluster, queue, 0, key="k")
    with rig.proxy.hung(), rig.nodes[1].hung():
        cluster._maps[os.getpid()].nodes[1]._timeout = 0.01
        with pytest.raises(OutcomeUnknown, match="has not answered"):
            Background(lambda: pg_queen.enqueue(cluster, queue, 0, key="k")).result()
        for n in range(20):
            pg_queen.enqueue(cluster, queue, n)
    assert rig.jobs(queue)[0] == list(range(20))


def test_a_child_process_has_its_own_connections(rig, cluster, name):
    pg_queen.push(cluster, name, 1)
    if (child := os.fork()) == 0:
        try:
            asyncio.run(asyncio.wait_for(pg_queen.aio.push(cluster, name, 2), PATIENCE))
            cluster.close()
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    pg_queen.push(cluster, name, 3)
    assert rig.proxy.session().drain(name) == [1, 2, 3]


def test_mistakes_are_explained(rig, name, jobs, drain):
    jobs.work(name)(print)
    cases = {rig.nodes[0].dsn: "is no proxy", "dbname=postgres": "extension queen_cluster", "dbname=none": "connect"}
    for conninfo, text in cases.items():
        with Cluster(conninfo) as cluster, pytest.raises(pg_queen.Error, match=text):
            pg_queen.enqueue(cluster, name, 1)
        with pytest.raises(pg_queen.Error, match=text):
            drain(conninfo, cluster=True)
    with pytest.raises(pg_queen.Error, match="is closed"):
        pg_queen.enqueue(cluster, name, 1)


def test_a_cluster_has_its_own_codec(rig, cluster, name):
    with pg_queen.Cluster(cluster._settings[0], codec=Scrambler()) as encoding:
        job_id = pg_queen.enqueue(encoding, name, "secret")
        assert pg_queen.get_job(encoding, name, job_id).message == "secret"
    assert pg_queen.get_job(cluster, name, job_id).message["queen_codec"] == "scrambler"
