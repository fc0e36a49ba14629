#!/usr/bin/python3 -B
"""Celery with queen as broker and result backend. README.md says what must hold.
Inside tools/with_server.sh; prints "ok …" and "not ok …".
"""
import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

HERE = Path(__file__).absolute().parent
sys.path.append(str(HERE.parent / "conformance"))
from servers import TOP, Pooler, Postgres, free_port, until  # noqa: E402

ROLE = "shop"


class Day(contextlib.ExitStack):
    """A database, a role with only the rights that the manual names, and the processes that use them."""

    def __init__(self, name, server, python):
        super().__init__()
        self.name, self.server, self.python, self.failed = name, server, python, False
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="queen.")))
        self.sql(f"CREATE DATABASE {name} OWNER {ROLE}", "postgres")
        self.sql(f"CREATE EXTENSION queen; SELECT queen.grant_producer('{ROLE}'), queen.grant_consumer('{ROLE}')")
        (self.directory / "journal").touch()
        subprocess.run([f"{TOP}/clients/python/tests/celery_broker/entry_points.py", self.directory], check=True)
        self.env = {**os.environ, "PGHOST": "127.0.0.1", "PGPORT": str(server.port), "PGUSER": ROLE, "PGDATABASE": name,
                    "PYTHONPATH": f"{self.directory}:{TOP}/clients/python/src", "C_FORCE_ROOT": "1",
                    "PYTHONPYCACHEPREFIX": f"{self.directory}/cache", "JOURNAL": f"{self.directory}/journal"}
        shutil.copy(HERE / "shop.py", self.directory)

    def sql(self, statement, database=None):
        return subprocess.check_output(["psql", "-XAtq", "-p", str(self.server.port), "-d", database or self.name,
                                        "-c", statement], text=True).strip()

    def start(self, *arguments):
        with open(self.directory / "log", "a") as log:
            process = subprocess.Popen([self.python, *arguments], env=self.env, cwd=self.directory, stdout=log,
                                       stderr=log, stdin=subprocess.DEVNULL, start_new_session=True)
        self.callback(process.wait)
        self.callback(kill, process)
        return process

    def start_workers(self, count, processes):
        for it in range(count):
            self.start("-m", "celery", "-A", "shop", "worker", "-c", str(processes), "-n", f"w{it}@test")
        until(lambda: self.sql("SELECT count(*) FROM queen.pg_stat_queen_app_workers") == str(count))

    def journal(self):
        return Counter((self.directory / "journal").read_text().splitlines())

    def check(self, promise, found, wanted):
        print(f"{'ok' if found == wanted else 'not ok'} {self.name}: {promise}", flush=True)
        if found != wanted:
            lines = (self.directory / "log").read_text(errors="replace").splitlines()
            log = [line for line in lines if "[info " not in line][-60 * (not self.failed) or -1:]
            print("", f"found {str(found)[:2000]}", *(line[:300] for line in log), sep="\n    ", flush=True)
            self.failed = True

    def check_once(self, promise, lines):
        journal, wanted = self.journal(), Counter(lines)
        self.check(promise, {"missing": wanted - journal, "extra": journal - wanted}, {"missing": {}, "extra": {}})

    def check_no_dead_letter(self):
        self.check("no dead letter", self.sql("SELECT left(error, 300) FROM queen.dead_letters"), "")


def kill(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def crashes(day):
    day.start_workers(2, 4)
    caller = day.start("shop.py", "books")
    until(lambda: day.journal()["sent"])
    begun = sum(day.journal().values())
    for crash in range(1, 6):
        until(lambda: sum(day.journal().values()) > begun + (400 - begun) * crash / 6)
        day.server.stop("immediate")
        day.server.start()
    until(lambda: caller.poll() is not None)
    day.check("get() returns the pages of each book, in order", caller.poll(), 0)
    day.check_once("each member and body runs once", ["sent", *(f"book {book}" for book in range(20)),
                                                      *(f"page {book} {it}" for book in range(20) for it in range(20))])
    day.check_no_dead_letter()


def pooled(day):
    pooler = Pooler(day.enter_context(tempfile.TemporaryDirectory(prefix="queen.")), day.server, [ROLE])
    day.callback(pooler.stop)
    day.env.update(PGPORT=str(pooler.port), ACKS_LATE="1")
    crashes(day)


def connections(day):
    day.check("the server has stock settings", day.sql("SHOW max_connections"), "100")
    day.start_workers(4, 8)
    day.start("shop.py", "web")
    count, peak = f"SELECT count(*) FROM pg_stat_activity WHERE usename = '{ROLE}'", [0]
    until(lambda: peak.append(int(day.sql(count))) or len(day.journal()) == 96)
    day.check_once("each task runs once", [f"mail {process} {it}" for process in range(16) for it in range(6)])
    day.check_no_dead_letter()
    time.sleep(60)
    held = int(day.sql(f"{count} AND application_name <> 'django'"))
    print(f"# at most {max(peak)} connections with those of Django; queen holds {held} afterwards")
    day.check("a minute later, queen holds at most 12 connections", max(held, 12), 12)


def airflow(day):
    """It is not pinned, since the point is that today's release works."""
    # On the newest Python, pip would fall back to an older Airflow.
    subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", day.directory / "venv"], check=True)
    python, port = f"{day.directory}/venv/bin/python", free_port()
    packages = "apache-airflow[celery,postgres]", "psycopg[binary]"
    day.check("installs", day.start("-m", "pip", "--python", python, "install", *packages).wait(), 0)
    # With any broker, Airflow's provider 3.26 imports a name that Celery 5.7 has removed.
    if subprocess.run([python, "-c", "from celery.backends.database import retry"], capture_output=True).returncode:
        day.start("-m", "pip", "--python", python, "install", "celery<5.7").wait()
    day.python = python
    (day.directory / "dags").mkdir()
    shutil.copy(HERE / "dags.py", day.directory / "dags")
    settings = {
        "core__executor": "CeleryExecutor", "core__load_examples": "false", "api__host": "127.0.0.1", "api__port": port,
        "core__execution_api_server_url": f"http://127.0.0.1:{port}/execution/", "api_auth__jwt_secret": "x" * 64,
        "database__sql_alchemy_conn": f"postgresql+psycopg://{ROLE}@127.0.0.1:{day.server.port}/{day.name}",
        "celery__broker_url": "queen://", "celery__result_backend": "queen://",
        # On a busy machine, its API server needs longer for the first request than a task's five attempts of 5 s.
        "workers__execution_api_timeout": 120,
    }
    day.env.update({f"AIRFLOW__{name.upper()}": str(value) for name, value in settings.items()},
                   AIRFLOW_HOME=str(day.directory), PATH=f"{day.directory}/venv/bin:{os.environ['PATH']}")
    day.check("creates its tables", day.start("-m", "airflow", "db", "migrate").wait(), 0)
    if day.failed:
        return

    def start_worker():
        return day.start("-m", "airflow", "celery", "worker", "-c", "2", "-q", "default,totals", "--skip-serve-logs")

    for part in ("api-server",), ("dag-processor",), ("scheduler", "--skip-serve-logs"):
        day.start("-m", "airflow", *part)
    worker = start_worker()
    until(lambda: day.sql("SELECT count(*) FROM serialized_dag") == "2")
    for dag in "report", "broken":
        day.start("-m", "airflow", "dags", "trigger", dag).wait()
    until(lambda: any(line.startswith("part") for line in day.journal()) or worker.poll() is not None)
    day.check("its worker runs", worker.poll(), None)
    if day.failed:
        return
    worker.terminate()
    day.check("its worker stops", until(lambda: worker.poll() is not None), True)
    start_worker()
    runs = "SELECT string_agg(dag_id || ' ' || state, ', ' ORDER BY dag_id) FROM dag_run"
    until(lambda: day.sql(runs) == "broken failed, report success", 300, 1)
    version = subprocess.check_output([day.python, "-m", "airflow", "version"], env=day.env, text=True).split()[-1]
    day.check(f"Airflow {version} ends both runs as it should", day.sql(runs), "broken failed, report success")
    day.check_once("each attempt runs once",
                   ["fail", "total 15 attempt 1", "total 15 attempt 2", *(f"part {it}" for it in range(6))])
    stored = "SELECT count(*) FROM queen.results WHERE job_id IS NOT NULL AND state <> 'pending'"
    until(lambda: day.sql(stored) == "9", 30)
    day.check("their results are in queen", day.sql(stored), "9")


def main():
    parts = {it.__name__: it for it in (crashes, pooled, connections, airflow)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=parts)
    chosen = parser.parse_args().only or parts
    if "QUEEN_SERVER_DATA" not in os.environ:
        parser.error("it crashes its server: run it inside tools/with_server.sh")
    if not shutil.which("micromamba"):
        print("ok Celery without Redis # SKIP not available: micromamba")
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("interrupted"))
    python = subprocess.check_output([f"{TOP}/tools/need_conda.sh"], text=True).strip() + "/python"
    server = Postgres("max_connections=100")
    server.create_roles([ROLE])
    failed = False
    for name in chosen:
        with Day(name, server, python) as day:
            parts[name](day)
        failed |= day.failed
    sys.exit(failed)


main()
