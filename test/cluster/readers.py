"""What a reader sees through a proxy: the types and causes of jobs on all nodes, and the outbox."""
from servers import PROXY, Session, Site, check, join, run_test, until


def causes(reader: Session) -> None:
    query = "SELECT type, cause, count FROM list_job_causes('mail', max_rows => %s)"
    check("causes are summed over the nodes", reader.rows(query, 9),
          [("Both", "took ? s", 4), (None, "took ? s", 3), ("One", "took ? s", 3)])
    check("before they are cut off", reader.rows(query, 1), [("Both", "took ? s", 4), (None, None, 6)])
    check("calls that stop early add up", reader.rows("""
        WITH RECURSIVE page (count, after) AS (
            SELECT count, resume_after FROM list_job_causes('mail', options => '{"max_examined": 2}')
            UNION ALL
            SELECT c.count, c.resume_after FROM (SELECT after FROM page WHERE after IS NOT NULL) p,
                list_job_causes('mail', options => jsonb_build_object('max_examined', 2, 'after', after)) c)
        SELECT sum(count), count(after) FROM page"""), [(10, 2)])
    check("the jobs of a type and cause", reader.rows("""
        SELECT job_type(message, headers), job_arguments(message), error_cause(last_error)
        FROM list_jobs('mail', headers => '{"queen_type": "Both", "queen_cause": "took ? s"}')"""),
          [("Both", 1, "took ? s")] * 4)


def test(site: Site) -> None:
    servers, proxy = site.nodes(2), site.server(PROXY)
    for server in (*servers, proxy):
        server.session().rows("CREATE ROLE ann LOGIN")
    p = proxy.proxy()
    join(p, servers[:1])
    p.rows("SELECT grant_reader('ann', 'mail')")
    p.rows("SELECT add_node(1, %s)", servers[1].dsn)
    p.rows("CALL rebalance(1024)")
    for server, own in zip(servers, ("One", None)):
        node = server.session()
        node.rows("""SELECT queen.enqueue_many('mail', jsonb_agg(jsonb_build_object('message', 1, 'type', t)))
            FROM unnest(%s) t""", ["Both"] * 2 + [own] * 3)
        node.rows("""SELECT queen.retry(message_id, receipt, delay => '1 h', error => 'took 5 s')
            FROM queen.dequeue('mail', 9)""")
        node.rows("SELECT queen.enqueue('other', '1')")
        node.rows("SELECT queen.collect()")
    reader = proxy.proxy("ann")
    causes(reader)
    check("has_right", reader.rows("""SELECT has_right('reader', 'mail'), has_right('reader', 'other'),
        has_right('reader'), has_right('run_job')"""), [(True, False, True, False)])
    check("statistics", reader.column("SELECT DISTINCT queue FROM pg_stat_queen_queues"), ["mail"])
    for source in ("pg_stat_queen_job_types", "stat_job_types('mail')"):
        check(f"{source} has a row for each node",
              reader.rows(f"SELECT failed, wait_buckets[cardinality(bucket_bounds)] FROM {source} WHERE type = 'Both'"),
              [(2, 2)] * 2)

    p.rows("SELECT push_outbox('mail', '1'), push_outbox('other', '1')")
    until("the outbox fails", lambda: p.value("SELECT sum(failed) FROM count_outbox()") == 2)
    check("problems", reader.column("SELECT queue FROM list_problems() WHERE code = 'outbox_failing'"), ["mail"])
    check("the outbox", reader.column("SELECT message FROM list_outbox('mail')"), [1])
    for call in ("list_outbox('other')", "discard_outbox('mail', '{1}')", "push_outbox('mail', '1')", "dequeue('mail')",
                 "enqueue('mail', '1')", "pause('mail')", "list_job_causes('other')", "grant_reader('ann')"):
        check(f"a reader may not call {call}", reader.sqlstate(f"SELECT {call}"), "42501")
    p.rows("SELECT push_outbox('mail', jsonb_build_object('job_class', c)) FROM unnest('{A, B, C}'::text[]) c")
    for criterion, value, left in (("headers", '{"queen_type": "A"}', [None, "B", "C"]),
                                   ("matching", '$queen_type == "B"', [None, "C"]),
                                   ("headers", '{"queen_type": false}', ["C"])):
        p.rows(f"CALL erase('mail', {criterion} => %s)", value)
        check(f"erasing {value} from the outbox",
              reader.column("SELECT job_type(message, headers) FROM list_outbox('mail')"), left)
    p.rows("SELECT revoke_reader('ann')")
    check("revoke_reader", reader.sqlstate("SELECT list_jobs('mail')"), "42501")


run_test(test)
