"""Scenarios in which a worker has to leave a backlog alone."""
from holding import fill, most_connections
from trial import SESSIONS, WAITING, Trial, needs


def await_rest(t: Trial, what: str) -> None:
    # Behind a pooler, each connection and the witness begin a statement every second.
    quiet = round(1 / (most_connections(t) + 2), 2) if t.is_pooled else 2
    t.wait_for(f"{what} for {quiet} s", lambda: t.sql(
        f"SELECT 1 FROM {SESSIONS} HAVING max(query_start) < now() - interval '{quiet} s'"))
    t.say("ok", what)


def full_rests(t: Trial) -> None:
    t.work()
    names, _ = fill(t, "full", 40)
    await_rest(t, "a full worker makes no call, although messages are ready")
    t.terminate()
    await_rest(t, "a stopping one makes none either")
    t.service.release(*names)
    t.await_exit()
    t.end_sessions()
    t.purge()


@needs("concurrency", "blocking handlers")
def blocked_takes_nothing(t: Trial) -> None:
    """A worker that stands still is to the server what one is whose handler blocks it."""
    def stays_ready() -> bool:
        with t.workers[0].frozen():
            t.let_pass(0.1)
            if not t.sql(f"SELECT 1 FROM {SESSIONS} AND {WAITING}"):
                return False
            t.send(arrivals)
            t.wait_for("the sleeping call has ended", lambda: not t.waits())
            t.check(not set(arrivals) & set(t.leased()),
                    "a call that has slept beside a handler leaves new jobs to other workers", list(t.leased()))
        return True

    t.work()
    names, arrivals = t.occupy("jobs-running"), [f"jobs-arriving-{n}" for n in range(3)]
    t.wait_for("the worker is caught with a call asleep", stays_ready, pause=0.2)
    t.finish_once(names + arrivals, "the worker takes them when it goes on")
