"""The private server that tools/with_server.sh has started: crashes it and starts it again. Only its processes, by
id."""

import os
import signal
import subprocess

import psycopg2

from client import PATIENCE, until

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
DATA = os.environ["QUEEN_SERVER_DATA"]
LOG = os.environ["QUEEN_SERVER_LOG"]


def postmaster() -> int:
    with open(os.path.join(DATA, "postmaster.pid"), encoding="utf-8") as file:
        return int(file.readline())


def status(pid: int) -> list[str]:
    """Its state, its parent, and so on."""
    with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
        return file.read().rpartition(")")[2].split()


def children(parent: int) -> list:
    found = []
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                if int(status(int(name))[1]) == parent:
                    found.append(int(name))
            except (FileNotFoundError, ProcessLookupError):
                pass
    return found


def kill(pids: list, how: signal.Signals):
    for pid in pids:
        try:
            os.kill(pid, how)
        except ProcessLookupError:
            pass


def wait_until_gone(pid: int) -> None:
    if not until(lambda: not os.path.exists(f"/proc/{pid}")):
        raise RuntimeError(f"process {pid} does not end")


def suspend(pid: int) -> None:
    """Waits for the signal to take effect: a child that is being forked would outlive the cut, and might wait for ever
    for a lock of the dead. No server starts while it has the shared memory."""
    def is_stopped() -> bool:
        kill([pid], signal.SIGSTOP)
        return status(pid)[0] == "T"

    if not until(is_stopped):
        raise RuntimeError(f"process {pid} does not stop")


def power_cut():
    """kill -9 of all processes at once, as seen from the disk: nobody gets to say or to write anything."""
    pid = postmaster()
    suspend(pid)
    kill([pid] + children(pid), signal.SIGKILL)
    start()


def immediate():
    """Children are told to leave at once, as an impatient administrator does."""
    pid = postmaster()
    kill([pid], signal.SIGQUIT)
    wait_until_gone(pid)
    start()


def backend_killed(rng):
    """kill -9 of one backend: the postmaster ends all others and recovers."""
    with psycopg2.connect(application_name="soak-quiet-killer") as conn, conn.cursor() as cursor:
        cursor.execute("""
            SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'soak-%' AND pid <> pg_backend_pid()
            ORDER BY state = 'active' DESC""")
        pids = [row[0] for row in cursor.fetchall()]
    if pids:
        pid = pids[int(len(pids) * rng.random() ** 3)]
        kill([pid], signal.SIGKILL)
        wait_until_gone(pid)  # until then the postmaster accepts connections as if all were well


def start():
    """Processes of the killed server may still hold its shared memory for a moment: try again."""
    command = [os.path.join(TOP, "tools/as_user.sh"), "pg_ctl", "-D", DATA, "-l", LOG, "-t", str(PATIENCE), "start"]
    if not until(lambda: subprocess.run(command, cwd=os.path.dirname(DATA), capture_output=True).returncode == 0):
        with open(LOG, encoding="utf-8", errors="replace") as file:
            print("not ok the server starts again", *file.read().splitlines()[-12:], sep="\n    ", flush=True)
        raise RuntimeError("the server does not start again")


def is_up() -> bool:
    try:
        psycopg2.connect(application_name="soak-quiet-wait").close()
    except psycopg2.OperationalError:
        return False
    return True


def wait_until_up():
    if not until(is_up):
        raise RuntimeError("the server does not accept connections")
