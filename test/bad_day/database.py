"""A primary with a synchronous standby and a pooler, and what befalls them."""
import contextlib
import os
import subprocess
import time

from relay import Relay
from servers import AS_USER, Pooler, Postgres, free_port, until
from subjects import Subject
from trial import ROLES

OUTAGE, FAILOVER, PAUSE, STALL = 90, 40, 45, 75    # seconds, each longer than the default visibility_timeout


class Standby(Postgres):
    def __init__(self, primary: Postgres) -> None:
        self.port, self.data, self.settings = free_port(), f"{primary.data}.standby", primary.settings
        subprocess.run([AS_USER, "pg_basebackup", "-h", os.environ["PGHOST"], "-p", str(primary.port),
                        "-U", os.environ["PGUSER"], "-D", self.data, "--write-recovery-conf", "--checkpoint=fast",
                        "--no-sync"], cwd="/", check=True)
        self.start()


def query(port: int, *statements: str) -> str:
    return subprocess.run(["psql", "-XAtq", "-h", "127.0.0.1", "-p", str(port), "-U", os.environ["PGUSER"],
                           *(f"--command={statement}" for statement in statements)],
                          capture_output=True, text=True).stdout.strip()


class Database:
    def __init__(self, directory: str, subjects: int, cleanup: contextlib.ExitStack) -> None:
        self.primary = Postgres(f"max_worker_processes={16 + 2 * subjects}", f"max_connections={50 + 40 * subjects}",
                                "wal_keep_size=1GB")
        self.primary.create_roles(ROLES)
        self.standby = Standby(self.primary)
        cleanup.callback(self.standby.stop, "immediate")
        self.ports = f"{self.primary.port},{self.standby.port}"
        query(self.primary.port, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        self.await_standby()
        self.pooler = Pooler(directory, self.primary, ROLES)
        cleanup.callback(self.pooler.stop)
        self.balancer = cleanup.enter_context(Relay(self.primary.port))

    def direct(self, subject: Subject) -> dict[str, str]:
        """How a worker finds the primary without the pooler."""
        if subject.has_libpq_hosts:
            return {"PGHOST": "127.0.0.1,127.0.0.1", "PGPORT": self.ports, "PGTARGETSESSIONATTRS": "read-write"}
        return {"PGPORT": str(self.balancer.port)}

    def await_standby(self) -> None:
        if not until(lambda: query(self.primary.port, "SELECT sync_state FROM pg_stat_replication") == "sync", pause=1):
            raise RuntimeError("the standby does not become synchronous")

    def restart(self) -> None:
        for server in (self.standby, self.primary):
            server.stop()
            server.start()
            self.await_standby()

    def go_away(self) -> None:
        self.primary.stop()
        time.sleep(OUTAGE)
        self.primary.start()
        self.await_standby()

    def fail_over(self) -> None:
        self.primary.stop("immediate")
        time.sleep(FAILOVER)
        self.standby.pg_ctl("promote")
        self.primary = self.standby
        self.balancer.target = self.primary.port
        self.pooler.follow(self.primary)

    def pause_pooler(self) -> None:
        with self.pooler.paused():
            time.sleep(PAUSE)

    def lose_pooler(self) -> None:
        self.pooler.stop()
        time.sleep(OUTAGE)
        self.pooler.start()

    def stall_commits(self) -> None:
        self.standby.stop()
        time.sleep(STALL)
        self.standby.start()
        self.await_standby()
