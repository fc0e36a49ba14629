"""What the demo prints: the introduction, the progress line, a sample and the summary."""

import os
import sys
import time
from typing import TYPE_CHECKING, Any

from common import CONSUMERS, GROUPS, PRODUCERS, QUEUE
from events import Source
from plan import Plan

if TYPE_CHECKING:
    from run import Run

CLEAR = "\r\033[K" if sys.stdout.isatty() else ""

LATENCY = """
SELECT percentile_cont(ARRAY[0.5, 0.99]) WITHIN GROUP (ORDER BY extract(epoch FROM consumed_at - enqueued_at) * 1000)
FROM demo.{group}
"""

STORED = """
SELECT count(*), coalesce(sum(octet_length(s.blob)), 0), pg_table_size('queen.log_segments'),
       pg_indexes_size('queen.log_segments')
FROM queen.log_segments s JOIN queen.log_partitions p USING (partition_id) JOIN queen.queues q USING (log_id)
WHERE q.name = %s
"""

# what the background workers of this database did meanwhile
WORKERS = """
SELECT worker, task, runs FROM queen.pg_stat_queen_workers WHERE database = current_database() AND runs > 0
ORDER BY runs DESC, worker, task LIMIT 4
"""

# a partition with about ten events, which are easy to read and went to several consumers
SAMPLE = """
SELECT seen, msg_offset, excerpt, partition, consumer, count(*) OVER ()
FROM demo.audit
WHERE partition = (SELECT partition FROM demo.audit GROUP BY partition
                   ORDER BY greatest(abs(count(*) - 10), 2), count(DISTINCT consumer) DESC, partition LIMIT 1)
ORDER BY seen LIMIT 12
"""


def say(text: str) -> None:
    print(f"{CLEAR}  {text}", flush=True)


def bytes_text(number: float) -> str:
    for unit in ("B", "kB", "MB"):
        if number < 10000:
            break
        number /= 1000
    else:
        unit = "GB"
    return f"{number:,.0f} {unit}" if unit == "B" or number >= 100 else f"{number:,.1f} {unit}"


def count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def row(label: str, *texts: str) -> None:
    """A labelled paragraph."""
    for text in texts:
        print(f"{label:<12}{text}")
        label = ""


def introduce(source: Source, plan: Plan) -> None:
    """What the input is, and what will happen to it."""
    print()
    keys = f"{count(plan.keys, 'key')} (key: {source.key_name})"
    if not source.key_name:
        keys = f"no KEY, so all in one partition; KEY may be {source.fields}"
    row("Input", f"{', '.join(source.files)} ({source.kind})", f"{count(plan.total, 'event')} with {keys}")
    if plan.no_key and source.key_name:
        row("", f"{count(plan.no_key, 'event')} without a key: together in one partition")
    for note in source.notes:
        row("", note)
    row("Pace", f"{plan.rate:,.0f} events/s, like live events; RATE=0 for no limit" if plan.rate else "no limit")
    print()
    partitions = "one partition for each key" if source.key_name else "one partition"
    if plan.shared:
        partitions = f"{plan.keys:,} keys share {plan.partitions:,} partitions"
    row("Queue", f'"{QUEUE}": {partitions}; order is kept within a partition')
    row("Producers", f"{PRODUCERS} connections; each transaction pushes up to {count(plan.batch, 'event')} and inserts "
        "a row for each", "some transactions are rolled back and retried; nobody may see what was rolled back")
    row("audit", f"{CONSUMERS} consumers; each writes its rows and acknowledges in one transaction",
        "some transactions are rolled back and retried; each event still counts exactly once")
    row("counter", f"{CONSUMERS} consumers; pop, work and ack are separate transactions, under a lease",
        f"some messages fail once and are redelivered, {len(plan.poison)} fail every time; one consumer is killed")
    row("archive", "no client: the server calls a SQL function with batches of events (queen.declare_handler)",
        "one event fails after its row is written, and is retried; each still counts exactly once")
    print(flush=True)


class Progress:
    """A line that is rewritten on a terminal, and one every two seconds elsewhere."""

    def __init__(self, run: "Run"):
        self.run = run
        self.interval = 0.2 if CLEAR else 2
        self.next = 0.0

    def show(self, last: bool = False) -> None:
        """Print the line if it is due."""
        if time.monotonic() < self.next and not last:
            return
        self.next = time.monotonic() + self.interval
        run = self.run
        width = len(f"{run.plan.total:,}")
        pushed, audit, counter, archive = (run.sum(who, "events") for who in run.counters)
        line = (f"  {run.seconds():5.1f} s  pushed {pushed:{width},}"
                f"  audit {audit:{width},} (lag {max(0, pushed - audit):{width},})"
                f"  counter {counter:{width},} (lag {max(0, pushed - counter):{width},})"
                f"  archive {archive:{width},}"
                f"  redelivered {run.sum('counter', 'redelivered'):,}")
        if CLEAR:
            line = line[:os.get_terminal_size().columns - 1]  # a wrapped line could not be rewritten
        print(f"{CLEAR}{line}", end="" if CLEAR and not last else "\n", flush=True)


def wal_bytes_since(cursor: Any, start: str) -> int:
    cursor.execute("SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), %s)", (start,))
    return int(cursor.fetchone()[0])


def sample(cursor: Any) -> None:
    """The events of one partition in the order in which the consumers of "audit" got them."""
    cursor.execute(SAMPLE)
    rows = cursor.fetchall()
    if not rows:
        return
    shown = f"first {len(rows)} of " if len(rows) < rows[0][5] else ""
    print(f'\nPartition "{rows[0][3]}" as the consumers of "audit" saw it ({shown}{count(rows[0][5], "event")})')
    for _, offset, excerpt, _, consumer, _ in rows:
        print(f"  offset {offset:4}  audit-{consumer}  {excerpt}")


def summary(cursor: Any, run: "Run", wal_bytes: int) -> None:
    """The figures of the run."""
    plan, total = run.plan, run.sum

    def rate(who: str) -> str:
        """On the wall clock, and of one connection while it was busy."""
        events, busy = total(who, "events"), total(who, "busy_us") / 1e6
        text = f"{events / run.ended[who]:,.0f} events/s" if who in run.ended else "not finished"
        return text + (f"; {events / busy:,.0f}/s per connection while busy" if busy else "")

    def latency(group: str) -> str:
        cursor.execute(LATENCY.format(group=group))
        values = cursor.fetchone()[0]
        return f"p50 {values[0]:,.0f} ms, p99 {values[1]:,.0f} ms" if values else "none"

    def transactions(who: str) -> str:
        return f"{count(total(who, 'commits'), 'transaction')} committed, {total(who, 'rollbacks'):,} rolled back"

    cursor.execute(STORED, (QUEUE,))
    segments, stored, table, index = cursor.fetchone()
    print("\nSummary")
    row("events", f"{plan.total:,} in {count(plan.partitions, 'partition')}; left unconsumed: "
        + ", ".join(f"{group} {plan.total - total(group, 'events'):,}" for group in GROUPS))
    row("push", f"{rate('producer')} (including the producers' own rows)", transactions("producer"))
    row("audit", f"{rate('audit')} (pop, its own rows, ack)", transactions("audit"),
        f"from commit to consumption: {latency('audit')}")
    row("counter", f"{rate('counter')} (pop, its own rows, ack)",
        f"{count(total('counter', 'nacked'), 'nack')}, {count(total('counter', 'dead'), 'dead letter')}; "
        f"redelivered {count(total('counter', 'redelivered'), 'time')}"
        + (f", {len(run.killed.numbers):,} of them because of the kill" if run.killed else ""),
        f"from commit to consumption, with retries: {latency('counter')}")
    row("archive", f"{rate('archive')} (in the server)", f"from commit to consumption: {latency('archive')}")
    waits, woken = (total("audit", what) + total("counter", what) for what in ("waits", "woken"))
    row("waiting", f"{count(waits, 'call')} to queen.wait: {woken:,} woken by work, {waits - woken:,} slept for their "
        "whole second")
    cursor.execute(WORKERS)
    row("workers", "runs in the background: " + ", ".join(f"{worker} {task} {runs:,}" for worker, task, runs in cursor))
    if total("audit", "lost") + total("counter", "lost"):
        row("leases lost", f"audit {total('audit', 'lost'):,}, counter {total('counter', 'lost'):,}: a busy machine")
    badly = "; small commits compress badly" if stored > plan.bytes else ""
    row("sizes", f"messages {bytes_text(plan.bytes)}; log {bytes_text(stored)} in {count(segments, 'segment')} "
        f"({stored / plan.bytes:.2f} times the messages{badly})",
        f"on disk: table {bytes_text(table)}, index {bytes_text(index)}")
    row("WAL", f"{wal_bytes / plan.total:,.0f} bytes per event: the push, all groups, and the demo's own tables")
