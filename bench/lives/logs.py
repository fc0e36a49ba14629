"""Logs through SQL: each event has its customer's id in the payload, and every group receives it."""
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack

from .harness import check_count
from .job_queues import INDEX_SCANS
from .servers import Postgres, wait_until

GROUPS = ("g1", "g2", "g3")
SHARED_PARTITIONS = 16


class Log(ABC):
    server: Postgres
    groups: tuple[str, ...] = GROUPS

    @abstractmethod
    def add(self, events: list[str], customers: list[str]) -> None:
        """In one commit."""

    @abstractmethod
    def read(self, group: str) -> int:
        """Takes and completes all that the group has waiting, and returns the number."""

    @abstractmethod
    def delete(self) -> None:
        """Returns when the completed events are gone."""

    def prepare_to_consume(self) -> None:
        """Not timed."""

    def consume(self, expected: int) -> None:
        for group in self.groups:
            check_count(self.read(group), expected, f"delivered to {group}")


class Queen(Log):
    """A partition for each customer. The keeper deletes only when told to, so that the steps can be told apart."""

    def __init__(self, stack: ExitStack, partitions: int,
                 groups: tuple[str, ...] = GROUPS, options: str = '{"completed_retention": 1}') -> None:
        self.server = Postgres(stack, "queen.maintain_interval = 0")
        self.groups = groups
        self.commits = 0
        # The partitions and their cursors exist before the measurement.
        self.server.execute(
            f"SELECT queen.create_queue('q', options => '{options}')",
            f"SELECT count(queen.push('q', '1', n::text)) FROM generate_series(0, {partitions - 1}) n",
            *(f"SELECT queen.subscribe('q', '{group}', 'latest')" for group in groups))
        self.delete()
        self.consume(0)
        self.server.execute("VACUUM")

    def add(self, events: list[str], customers: list[str]) -> None:
        pushed = self.server.value("SELECT queen.push_many('q', %b::text[], %b::text[])", events, customers)
        check_count(len(pushed), len(events), "pushed")
        self.commits += 1

    def read(self, group: str) -> int:
        count, leases = 0, ""
        while True:
            result = self.server.call(
                "SELECT lease, message_ids, messages FROM queen.pop_many('q', %s, 1000, max_partitions => 1000,"
                " ack => %s::uuid[])", group, "{" + leases + "}").pgresult
            assert result is not None
            self.commits += bool(leases or result.ntuples)
            if not result.ntuples:
                return count
            # Decoding the arrays would make the client the bottleneck. Their length is in bytes 12 to 15.
            rows = range(result.ntuples)
            leases = ",".join((result.get_value(row, 0) or b"").hex() for row in rows)
            count += sum(int.from_bytes((result.get_value(row, 2) or b"")[12:16], "big") for row in rows)

    def delete(self) -> None:
        time.sleep(1)  # until the last event is due
        self.set_keeper(on=True)
        self.wait_until_empty()
        self.set_keeper(on=False)

    def set_keeper(self, on: bool) -> None:
        self.server.execute(f"ALTER SYSTEM SET queen.maintain_interval = {60 if on else 0}", "SELECT pg_reload_conf()")

    def wait_until_empty(self) -> None:
        commits = [0]

        def is_empty() -> bool:  # a scan is costly, so wait until the keeper pauses
            commits.append(self.server.usage().commits)
            return commits[-1] == commits[-2] and not self.server.has("queen.log_segments")

        wait_until(is_empty, "retention", 0.4)


class SharedQueen(Queen):
    """Customers share partitions, as docs/reference/log-queues.md advises for high rates."""

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack, SHARED_PARTITIONS)

    def add(self, events: list[str], customers: list[str]) -> None:
        super().add(events, [str(int(customer) % SHARED_PARTITIONS) for customer in customers])


class PgQ(Log):
    """Batches go straight into the event table, which is PgQ's fastest way in."""

    def __init__(self, stack: ExitStack) -> None:
        self.server = Postgres(stack, queen=False)
        self.server.execute("CREATE EXTENSION pgq", "SELECT pgq.create_queue('q')",
                            "UPDATE pgq.queue SET queue_rotation_period = '0'",
                            *(f"SELECT pgq.register_consumer('q', '{group}')" for group in self.groups))
        self.table = self.server.value("SELECT pgq.current_event_table('q')")

    def add(self, events: list[str], customers: list[str]) -> None:
        self.server.call(f"INSERT INTO {self.table} (ev_time, ev_data) SELECT now(), unnest(%b::text[])", events)

    def consume(self, expected: int) -> None:
        self.server.call("SELECT pgq.force_tick('q'), pgq.ticker('q')")
        super().consume(expected)

    def read(self, group: str) -> int:
        count = 0
        while batch := self.server.value("SELECT pgq.next_batch('q', %s)", group):
            count += self.server.call("SELECT ev_id, ev_data FROM pgq.get_batch_events(%s)", batch).rowcount
            self.server.call("SELECT pgq.finish_batch(%s)", batch)
        return count

    def delete(self) -> None:
        def rotate() -> bool:
            self.server.execute("SELECT pgq.maint_rotate_tables_step1('q')", "SELECT pgq.maint_rotate_tables_step2()")
            self.consume(0)
            return not self.server.has("pgq.event_template")

        wait_until(rotate, "the rotation of tables", 0)
        self.table = self.server.value("SELECT pgq.current_event_table('q')")


class Pgmq(Log):
    """A queue for each group, and the plain read(), which keeps no order between consumers."""

    def __init__(self, stack: ExitStack) -> None:
        self.server = Postgres(stack, queen=False)
        self.server.execute(*INDEX_SCANS)
        self.server.execute("CREATE EXTENSION pgmq", *(f"SELECT pgmq.create('{group}')" for group in self.groups))

    def prepare_to_consume(self) -> None:
        self.server.execute(*(f"ANALYZE pgmq.q_{group} (msg_id, vt)" for group in self.groups))

    def add(self, events: list[str], customers: list[str]) -> None:
        self.server.call("WITH parsed AS MATERIALIZED (SELECT %b::text[]::jsonb[] AS events) SELECT count(*)"
                         " FROM parsed, unnest(%b::text[]) queue, pgmq.send_batch(queue, events)", events, list(GROUPS))

    def read(self, group: str) -> int:
        count, ids = 0, list[int]()
        while rows := self.server.call(
                "SELECT msg_id, message::text FROM pgmq.read(%s, 30, 1000)"
                " WHERE (SELECT count(*) FROM pgmq.delete(%s, %b::bigint[])) >= 0", group, group, ids).fetchall():
            ids = [row[0] for row in rows]
            count += len(ids)
        return count

    def delete(self) -> None:
        for group in self.groups:  # completing has deleted them
            check_count(self.server.value(f"SELECT count(*) FROM pgmq.q_{group}"), 0, "left")
