"""Filters that are null, queen.skip, lists without max_rows, and refusals, through a proxy. Part of calls.py."""
from servers import Session, check, until

NOTHING = "(SELECT NULL::{} WHERE false)"


def notices(session: Session, query: str) -> list[str]:
    session.connection.notices.clear()
    session.rows(query)
    return [notice.splitlines()[0] for notice in session.connection.notices]


def slips(p: Session, keys: list[str]) -> None:
    p.rows("SELECT push_batch('slips', '[0, 1, 2, 3]', k) FROM unnest(%s) k", keys)
    p.rows("SELECT subscribe('slips', 'g')")
    check("skip", p.column("SELECT skip('slips', 'g', k) FROM unnest(%s) k", keys), [0, 0, 0])
    check("skip with an offset that has passed", p.column("SELECT skip('slips', 'g', %s, 0)", keys[0]), [None])
    lease = p.value("SELECT lease FROM pop('slips', 'g', 2, lease_time => '1h')")
    for call, null in (("delete_dead('slips', consumer_group => {})", "text"),
                       ("delete_dead('slips', before => {})", "timestamptz"),
                       ("retry_dead('slips', consumer_group => {})", "text"), ("seek('slips', 'g', 3, {})", "text"),
                       ("seek_to_end('slips', 'g', {})", "text"), ("seek_to_time('slips', 'g', now(), {})", "text"),
                       ("skip('slips', 'g', 'p', {})", "bigint"), ("unsubscribe({}, 'g')", "text"),
                       ("run_job('slips', %(lease)s, {})", "interval"),
                       ("pause('slips', {})", "text"), ("resume('slips', {})", "text"),
                       ("ack(%(lease)s, {})", "bigint"), ("nack(%(lease)s, {})", "bigint")):
        queries = ["SELECT " + call.format(value) % {"lease": f"'{lease}'"} for value in (NOTHING.format(null), "NULL")]
        check(f"a null is refused in {call.format('...')}", [p.sqlstate(query) for query in queries], ["22004"] * 2)
    check("an omitted argument keeps its meaning", p.value("SELECT ack(%s)", lease), 2)
    first = p.column("SELECT message_id::text FROM search_dead('slips') ORDER BY 1")
    check("so does an optional one, also on the nodes, which then use generic plans", p.column(
        "SELECT delete_dead('slips', queen.optional(NULL), before => '-infinity') FROM generate_series(1, 8)"), [0] * 8)
    p.rows("SELECT retry_dead('slips', consumer_group => 'g', out_of_order => true)")
    check("the idempotency key", p.column("""SELECT idempotency_key(message_id, headers)::text
        FROM unnest(%s) k, peek('slips', k, 4) ORDER BY 1""", keys), first)
    check("a seek to an offset needs a partition", p.sqlstate("SELECT seek('slips', 'g', 5)"), "22023")
    check("a pop creates no further group", (p.sqlstate("SELECT pop('slips', 'typo')"),
                                             p.column("SELECT consumer_group FROM list_groups('slips')")),
          ("42704", ["g"]))
    p.rows("SELECT drop_queue('slips')")
    complete_lists(p)
    refusals(p)


def complete_lists(p: Session) -> None:
    p.rows("""SELECT schedule('slips', 'k' || n, '1', delay => '1 day', partition => 'p' || n),
        push('slips', '1', 'p' || n), enqueue('slipped jobs', '1') FROM generate_series(1, 101) n""")
    for call in ("list_timers('slips'{})", "list_messages('slips'{})", "list_partitions('slips'{})",
                 "list_jobs('slipped jobs'{})"):
        check(f"{call.format('')} is complete unless it has max_rows",
              [len(p.rows("SELECT FROM " + call.format(limit))) for limit in ("", ", max_rows => 100")], [101, 100])
    p.rows("SELECT drop_queue('slips'), drop_queue('slipped jobs')")


def refusals(p: Session) -> None:
    """Only the last node has a reason to refuse. The others must then have done nothing."""
    keys = p.column("""SELECT min(k), node_of('slips', k)
        FROM generate_series(1, 99) n, concat('k', n) k GROUP BY 2 ORDER BY 2""")
    p.rows("SELECT push('slips', '0', k) FROM unnest(%s) k", keys)
    p.rows("SELECT subscribe('slips', 'g'), push('slips', '1', %s)", keys[-1])
    p.rows("SELECT skip('slips', 'g', k) FROM unnest(%s) k", keys)
    p.drain("slips")
    p.connection.notices.clear()
    check("a retry that one node refuses changes none, and is not taken for an outage",
          (p.sqlstate("SELECT retry_dead('slips', consumer_group => 'g')"),
           p.value("SELECT count(*) FROM search_dead('slips')"), p.connection.notices), ("55000", len(keys), []))
    check("with consent, all retry", p.value("SELECT retry_dead('slips', consumer_group => 'g', out_of_order => true)"),
          len(keys))
    p.rows("""SELECT create_queue('slipped jobs', 'work', '{"encrypted": true}')""")
    check("a node's refusal of a job arrives as it is", p.sqlstate("SELECT enqueue('slipped jobs', '1')"), "55000")
    sealed = '{"queen_codec": "c", "json": "AA=="}'
    p.rows("""SELECT enqueue_outbox('slipped jobs', '1'),
        enqueue_outbox('slipped jobs', %s, type => 't', max_attempts => 3, dedup_key => 'k', dedup_window => '1 h')""",
           sealed)
    until("the outbox", lambda: p.column("SELECT last_error IS NOT NULL FROM outbox") == [True])
    check("in the outbox it holds up no other job",
          p.rows("SELECT max_attempts, headers ->> 'queen_type' FROM list_jobs('slipped jobs')"), [(3, "t")])
    p.rows("DELETE FROM outbox")
    p.rows("BEGIN; SELECT push_outbox('slips', %s)", sealed)
    check("erase does not pass over an encrypted row of the outbox",
          p.sqlstate("CALL erase('slips', containing => '1')"), "55000")
    p.rows("ROLLBACK")
    p.rows("SELECT drop_queue('slips'), drop_queue('slipped jobs')")
