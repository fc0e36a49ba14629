"""Scenarios for how a worker starts, what it sets up, and what it says about itself."""
import http.client
import json
import signal
import socket

from handling import LIMITED, options
from processes import Process
from servers import PATIENCE, free_port
from service import RAISE
from subjects import Settings
from surviving import DEADLINE
from trial import JOBS, Trial, needs

UPDATE = "ALTER EXTENSION queen UPDATE"
SET_VERSION = "UPDATE pg_extension SET extversion = %s WHERE extname = 'queen'"


@needs("the queue's retries")
def chosen_options(t: Trial) -> None:
    """The admin's choice happens to equal the server's defaults, and the worker may declare nothing."""
    def has_died() -> bool:
        for job, state, delay in t.jobs("message_id, state, date_part('epoch', run_at - now())", "idle4").values():
            if state == "retrying":
                delays.append(delay)
                t.sql("SELECT queen.run_job('idle4', %s) FROM queen.list_jobs('idle4', 'retrying')", job)
        return bool(t.dead_jobs("idle4"))

    delays: list[float] = []
    t.work(**LIMITED)
    t.service.answers["idle4-failing"] = RAISE
    t.send(["idle4-failing"])
    t.wait_for("the job has used up its attempts", has_died)
    attempts = t.attempts(["idle4-failing"])["idle4-failing"]
    t.check(max(map(int, attempts)) == 5 and max(delays, default=0) <= 60,
            "an admin's retries hold", (attempts, delays))


def saved_options(t: Trial) -> None:
    t.work()
    t.send(["idle5-first"])
    t.wait_for("the worker has served the queue", lambda: "idle5-first" in t.service.succeeded)
    chosen = {name: source for name, (_, source) in options(t, "idle5").items() if source in ("admin", "application")}
    chosen.pop("keep_finished", None)   # Django's backend has a setting for it
    t.check(not chosen, "a worker does not pass its defaults off as somebody's choice", chosen)
    before = options(t, "idle5")
    t.sql("SELECT queen.configure(queue, options) FROM queen.describe_queues() WHERE queue = 'idle5'")
    changed = {name: now for name, now in options(t, "idle5").items() if now[0] != before[name][0]}
    t.check(not changed, "writing back the options that were read changes none", changed)


def rules(t: Trial) -> set[str]:
    keys = json.dumps(t.sql("SELECT timer_key FROM queen.list_cron_rules('idle3')"))
    return {rule for rule in ("dropped", "kept", "added", "manual") if rule in keys}


@needs("cron rules")
def foreign_rules(t: Trial) -> None:
    t.work(processes=0)
    t.sql("SELECT queen.declare_queue('idle3', 'work')")
    for application, rule in ("mail", "kept"), ("", "dropped"), ("", "added"):
        t.add_worker(Settings(rules=rule, application=application, extra_queue="idle3", untuned=True))
        t.wait_for(f"the worker has declared {rule}", lambda: rule in rules(t) and t.waits())
        t.terminate()
        t.await_exit()
    found = rules(t)
    t.sql("SELECT queen.unschedule_cron('idle3', timer_key) FROM queen.list_cron_rules('idle3')")
    t.check(found == {"kept", "added"}, "a worker deletes the cron rules of its application, and no other's", found)


@needs("cron rules")
def cron(t: Trial) -> None:
    def start(release: str) -> Process:
        worker = t.add_worker(Settings(rules=release))
        t.wait_for("all workers wait", lambda: t.shown(worker) and t.waits() == len(t.workers))
        return worker

    def stop(worker: Process) -> None:
        t.terminate(signal.SIGTERM, worker)
        t.await_exit()

    t.work(processes=0)
    t.sql("SELECT queen.declare_queue('idle3', 'work'), queen.declare_cron('idle3', 'manual', '0 0 29 2 *', '0')")
    old = start("dropped kept")
    t.wait_for("the old release has its rules", lambda: rules(t) == {"dropped", "kept", "manual"})
    start("kept added")
    t.wait_for("the new release has replaced them", lambda: rules(t) == {"kept", "added", "manual"})
    stop(old)
    old = start("dropped kept")
    beside = rules(t)
    stop(old)
    t.check(beside == rules(t) == {"kept", "added", "manual"},
            "an old worker that restarts during a deployment leaves the new cron rules alone", (beside, rules(t)))


def open_creation(t: Trial) -> None:
    t.work(processes=0)
    with t.uncommitted("SELECT queen.declare_queue('idle98', 'work')"):
        t.work(extra_queue="idle98")
        t.finish_once(t.begin("creating"), "a worker starts while an open transaction creates one of its queues")
    t.send(["idle98-first"])
    t.wait_for("it serves that queue afterwards", lambda: "idle98-first" in t.service.succeeded)
    t.say("ok", "it serves that queue afterwards")


def view(t: Trial) -> None:
    t.work()
    names, worker = t.begin("shown"), t.workers[0]
    t.wait_for("the view shows what the worker holds", lambda: t.shown(worker).get("held") == len(names))
    row = t.shown(worker)
    wanted = {"host": socket.gethostname(), "role_name": "worker", "state": "working", "pooled": t.is_pooled,
              "slots": 1 if t.lacks("concurrency") else t.settings.concurrency}
    t.check(row | wanted == row and row["name"] and row["library"] and row["version"] and row["queue_count"] >= 100
            and t.jobs("message_id")[names[0]] in json.dumps(row["holds"]),
            "the view of workers has its name, host, library, version, slots and jobs", row | {"queues": "…"})
    t.terminate()
    t.wait_for("the view shows that it is stopping", lambda: t.shown(worker).get("state") == "stopping")
    t.service.release(*names)
    t.await_exit()
    t.wait_for("the worker has left the view", lambda: not t.shown(worker))
    t.say("ok", "it shows as stopping after SIGTERM, and then leaves the view")


def start_with_health(t: Trial) -> int:
    port = free_port()
    t.add_worker(variables={"QUEEN_HEALTH": f"127.0.0.1:{port}"})
    return port


def status_of(port: int, path: str) -> int | None:
    """A refusal counts only with its reason."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status if response.read().strip() or response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def await_health(t: Trial, port: int, ready: bool, what: str) -> None:
    # behind a pooler, an outage can look like a statement that takes long
    t.wait_for(what, lambda: (status_of(port, "/live"), status_of(port, "/ready")) == (200, 200 if ready else 503),
               PATIENCE + DEADLINE)
    t.say("ok", what)


@needs("health checks")
def health(t: Trial) -> None:
    t.work(processes=0)
    t.lease_as_by_default()
    port = start_with_health(t)
    await_health(t, port, True, "an idle worker is live and ready")
    with t.outage():
        await_health(t, port, False, "during an outage it is live, and not ready")
    names = t.begin("probed")
    with socket.create_connection(("127.0.0.1", port)):
        await_health(t, port, True, "afterwards it is ready again, while it works and a probe says nothing")
    t.terminate()
    await_health(t, port, False, "while it stops it is live, and not ready")
    t.service.release(*names)
    t.await_exit()


@needs("a version check")
def outdated(t: Trial) -> None:
    t.work(processes=0)
    version = t.sql("SELECT extversion FROM pg_extension WHERE extname = 'queen'")[0][0]
    t.sql(SET_VERSION, "1.4")   # its tables are today's
    try:
        t.sql("""SELECT queen.configure(%s, '{"visibility_timeout": 3600}')""", JOBS)
        t.send(names := [f"{queue}-early" for queue in t.queues])
        port = start_with_health(t)
        t.wait_for("the worker says what it waits for", lambda: UPDATE in t.log())
        await_health(t, port, False, "before the extension is updated, sending works, and a worker is only live")
        t.let_pass(2.5)
    finally:
        t.sql(SET_VERSION, version)
    t.finish_once(names, "it starts working by itself after the update")
    t.check(t.log().count(UPDATE) == 1, "it has said once what it waits for", t.log())
    await_health(t, port, True, "then it is ready")
