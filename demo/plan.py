"""Before the run: tables, the queue, one reading of the whole input, and what all processes have to know."""

import io
import os
import re
from pathlib import Path
from typing import Any, FrozenSet, List, NamedTuple, Optional, Tuple

import psycopg2

from common import GROUPS, QUEUE, connect
from events import NO_KEY, Event, InputError, Source
from partition import MOST_PARTITIONS, SHARED_PARTITIONS

LIVE_SECONDS = 8  # how long a small input is stretched to
LIVE_MOST = 40000  # events that are few enough for that


class Plan(NamedTuple):
    """What all processes know of the run."""

    total: int
    bytes: int  # of the messages
    keys: int
    partitions: int
    shared: bool  # several keys share a partition
    no_key: int  # events without the key
    batch: int  # events of a transaction
    rate: float  # events a second, 0 for no limit
    poison: FrozenSet[int]  # numbers of events that always fail in group "counter" ...
    refused: FrozenSet[int]  # ... or fail at their first delivery


def load_expected(connection: Any, source: Source) -> Tuple[int, int, int]:
    """Read the whole input once into demo.expected; returns (events, their bytes, events without key)."""
    cursor = connection.cursor()
    total = total_bytes = no_key = 0

    def csv(text: Optional[str]) -> str:
        return "" if text is None else '"' + text.replace('"', '""') + '"'

    def hexed(payload: Optional[bytes]) -> Optional[str]:
        return None if payload is None else "\\x" + payload.hex()

    def store(events: List[Event]) -> None:
        rows = "".join(f"{e.number},{csv(e.key)},{csv(e.message)},{csv(hexed(e.payload))}\n" for e in events)
        try:
            cursor.copy_expert("COPY demo.expected FROM STDIN (FORMAT csv)", io.StringIO(rows))
        except (psycopg2.DataError, UnicodeEncodeError) as error:
            diag = getattr(error, "diag", None)
            row = re.search(r"^COPY expected, line (\d+)", diag.context or "", re.M) if diag else None
            where = f"line {events[int(row.group(1)) - 1].line}" if row else f"after line {events[0].line}"
            why = f"{diag.message_primary} ({diag.message_detail})" if diag else error
            raise InputError(f"{source.files[0]}, {where}: PostgreSQL rejects the event: {why}") from None

    chunk: List[Event] = []
    size = 0
    for event in source.events():
        chunk.append(event)
        total += 1
        length = len(event.payload or b"") if event.message is None else len(event.message.encode())
        total_bytes += length
        no_key += event.key == NO_KEY
        size += length
        if len(chunk) == 5000 or size > 4 << 20:
            store(chunk)
            chunk, size = [], 0
    store(chunk)
    connection.commit()
    return total, total_bytes, no_key


def read_rate(total: int) -> float:
    text = os.environ.get("RATE", "")
    if not text:
        return total / LIVE_SECONDS if total <= LIVE_MOST else 0
    if not re.fullmatch(r"\d{1,9}", text):
        raise InputError(f"RATE={text} is not a number of events per second (0 for no limit)")
    return int(text)


def prepare(source: Source) -> Plan:
    """Tables, the queue, and the plan."""
    connection = connect("main")
    cursor = connection.cursor()
    cursor.execute((Path(__file__).parent / "schema.sql").read_text())
    cursor.execute("SELECT queen.create_queue(%s, options => %s)", (QUEUE, '{"retry_delay": 0.3, "max_deliveries": 5}'))
    cursor.execute("SELECT queen.subscribe(%s, name) FROM unnest(%s) name", (QUEUE, list(GROUPS)))
    cursor.execute("SELECT queen.declare_handler(%s, 'demo.archive_events(queen.message[])', 'archive', %s)",
                   (QUEUE, '{"max_messages": 500}'))
    connection.commit()

    total, total_bytes, no_key = load_expected(connection, source)
    cursor.execute("SELECT count(DISTINCT key) FROM demo.expected")
    keys = cursor.fetchone()[0]

    shared = keys > MOST_PARTITIONS
    step = max(5, total // 25)
    rate = read_rate(total)
    batch = min(max(total // 60, 10), 500)
    if rate:
        batch = min(batch, max(int(rate / 5), 1))  # several transactions a second
    plan = Plan(total, total_bytes, keys, SHARED_PARTITIONS if shared else keys, shared, no_key, batch, rate,
                poison=frozenset([max(1, total // 3), max(1, total * 2 // 3)]),
                refused=frozenset(range(step, total, step)))
    cursor.execute("ANALYZE demo.expected")
    connection.commit()
    connection.close()
    return plan
