import socket
import subprocess
import sys
from types import SimpleNamespace

from eventlet.green import select

from pg_queen._worker import connection


def test_a_wait_under_eventlet_ignores_a_socket_of_the_previous_wait(monkeypatch):
    monkeypatch.setattr(connection, "select", select)
    (left, right), (quiet, peer) = socket.socketpair(), socket.socketpair()
    with left, right, quiet, peer:
        *ready, idle = (SimpleNamespace(fileno=it.fileno, is_sending=False) for it in (left, right, quiet))
        left.send(b"x")
        right.send(b"x")
        assert connection.await_sockets(ready, 3600)
        assert connection.await_sockets([idle], 0) == []


def test_a_witness_that_is_slow_to_start_does_not_end_a_worker_under_eventlet():
    program = """import eventlet
eventlet.monkey_patch()
from pg_queen._worker import witness
witness._START_PATIENCE = 0
witness.keywords_of = lambda conn: {"application_name": "slow"}
(slow := witness.Witness("slow")).start(None)
assert slow.fileno() >= 0
slow.close()"""
    subprocess.run([sys.executable, "-c", f"import sys; sys.path[:] = {sys.path}\n{program}"], check=True)
