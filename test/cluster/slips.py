"""Filters that a query left null, queen.skip and lists that are cut off, through a proxy. Part of calls.py."""
from servers import Session, check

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
                       ("ack(%(lease)s, {})", "bigint"), ("nack(%(lease)s, {})", "bigint")):
        query = "SELECT " + call.format(NOTHING.format(null)) % {"lease": f"'{lease}'"}
        check(f"a null from a query is refused in {call.format('...')}", p.sqlstate(query), "22004")
    check("a null that is written keeps its meaning", p.value("SELECT ack(%s, NULL)", lease), 2)
    first = p.column("SELECT message_id::text FROM search_dead('slips') ORDER BY 1")
    check("also on the nodes, which then use generic plans",
          p.column("SELECT delete_dead('slips', NULL, before => '-infinity') FROM generate_series(1, 8)"), [0] * 8)
    p.rows("SELECT retry_dead('slips', consumer_group => 'g')")
    check("the idempotency key", p.column("""SELECT idempotency_key(message_id, headers)::text
        FROM unnest(%s) k, peek('slips', k, 4) ORDER BY 1""", keys), first)
    check("a seek without a partition warns",
          [" skipped " in notice for notice in notices(p, "SELECT seek('slips', 'g', 5)")], [True] * 3)

    p.rows("SELECT schedule('slips', 'k' || n, '1', delay => '1 day', partition => 'p' || n)"
           " FROM generate_series(1, 100) n")
    check("a list that is complete has no notice", notices(p, "SELECT FROM list_timers('slips')"), [])
    p.rows("SELECT schedule('slips', 'last', '1', delay => '1 day')")
    check("one that is cut off has", notices(p, "SELECT FROM list_timers('slips')"),
          ["NOTICE:  the list stopped after 100 rows, the default of max_rows"])
    check("and 100 rows", p.rows("SELECT count(*), max(timer_key) FROM list_timers('slips')"), [(100, "k99")])
    p.rows("SELECT drop_queue('slips')")
