import socket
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
