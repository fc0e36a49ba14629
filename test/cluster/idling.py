"""Consumers that wait on a proxy leave the nodes alone, and still learn of work that sends no hint."""
from pathlib import Path

from servers import PROXY, Background, Session, Site, check, join, run_test, until

CALLS = "SELECT application_name, query_start FROM pg_stat_activity WHERE application_name ~ '^w '"
PING = "SELECT query_start FROM pg_stat_activity WHERE application_name ~ 'listener'"
WAITS = {
    "partition": "CALL wait('partition', 'g', '1h', 'p')",
    "log": "CALL wait('log', 'g', '1h')",
    "retry": "CALL wait_any('{none, retry}', timeout => '1h')",
    "visibility": "SELECT true FROM dequeue('visibility', wait => '1h')",
    "paused": "CALL wait('paused', timeout => '1h')",
    "neighbour": "CALL wait('neighbour', timeout => '1h')",
}


def await_pings(n: Session, count: int) -> None:
    pings: set[object] = set()

    def are_enough() -> bool:
        pings.update(n.column(PING))
        return len(pings) > count

    until("pings", are_enough)


def test(site: Site) -> None:
    def wait(name: str) -> Background:
        session = proxy.proxy()
        session.rows("SET application_name = %s", "w " + name)
        return Background(session.value, WAITS[name])

    def is_at_rest() -> bool:
        # a late hint of the preparations may end a wait
        waits.update({name: wait(name) for name in WAITS if name not in waits or not waits[name].is_alive()})
        before = set(n.rows(CALLS))
        n.rows("SELECT queen.enqueue('busy', '1')")
        await_pings(n, 4)
        return before == set(n.rows(CALLS)) and len(before) == len(WAITS) and all(w.is_alive() for w in waits.values())

    def wake_ups() -> int:
        pids = p.column("SELECT pid FROM pg_stat_activity WHERE application_name = 'crowd'")
        return sum(int(Path(f"/proc/{pid}/schedstat").read_text().split()[2]) for pid in pids)

    node, proxy = site.server("queen.node = 0"), site.server(PROXY)
    n, p = node.session(), proxy.proxy()
    join(p, [node])
    for queue in ("partition", "log"):
        p.rows("SELECT subscribe(%s, 'g'), push(%s, '1', 'p')", queue, queue)
    p.drain("log")
    lease, jobs = p.value("SELECT lease FROM pop('partition', 'g', lease_time => '1h')"), {}
    for queue in ("retry", "visibility"):
        p.rows("SELECT enqueue(%s, '1')", queue)
        jobs[queue], = p.rows("SELECT message_id, receipt FROM dequeue(%s, 1, '1h')", queue)
    p.rows("SELECT enqueue('paused', '1'), pause('paused')")
    waits: dict[str, Background] = {}
    until("no waiter calls the node for two polling intervals", is_at_rest)

    n.rows("SELECT queen.release(%s), queen.resume('paused'), queen.seek_to_time('log', 'g', '2000-01-01')", lease)
    n.rows("SELECT queen.retry(%s, %s, delay => '1s')", *jobs["retry"])
    n.rows("SELECT queen.change_visibility(%s, %s, '1s')", *jobs["visibility"])
    neighbour = waits.pop("neighbour")
    # far fewer pings than a watch lasts
    for _ in range(40):
        if any(thread.is_alive() for thread in waits.values()):
            await_pings(n, 1)
    for name, thread in waits.items():
        check(f"the waiter for '{name}' wakes", not thread.is_alive() and bool(thread.result()))

    hints = "SELECT sent, received, coalesced, dropped FROM pg_stat_queen_hints"
    before, = p.rows(hints)
    for _ in range(3):
        n.rows("SELECT queen.enqueue('neighbour', '1')")
    check("a hint ends a watch", neighbour.result())
    check("hints are counted", [new - old for new, old in zip(p.rows(hints)[0], before)], [1, 1, 2, 0])

    crowd = []
    for session in (proxy.proxy() for _ in range(4)):
        session.rows("SET application_name = crowd")
        crowd.append(Background(session.rows, "SELECT FROM dequeue('crowd', wait => '1h')"))
    await_pings(n, 2)
    n.rows("SELECT queen.enqueue('crowd', '1')")
    until("one of them has the job", lambda: not all(thread.is_alive() for thread in crowd))
    woken = wake_ups()
    await_pings(n, 4)
    check("after a hint, waiters on one queue do not wake each other", wake_ups() - woken < 500)
    n.rows("SELECT queen.enqueue('crowd', '1') FROM generate_series(1, 3)")
    until("the others have theirs", lambda: not any(thread.is_alive() for thread in crowd))

    before, = p.rows(hints)
    node.set("queen.databases", "postgres")
    hinting = "SELECT queen_node.has_work('busy', 'default', NULL), queen.enqueue('busy', '1')"
    until("without a background worker, they are dropped", lambda: n.rows(hinting) and p.rows(hints)[0][3] > before[3])


run_test(test)
