"""Producers: one process reads the input, a few push it, each with a connection of its own.

A key always goes to the same producer, so its events are pushed in input order. Each transaction pushes a batch of
events and inserts a row of the producer's own table for each of them. Some are rolled back first, whole or to a
savepoint, and retried: what they pushed must never be seen.
"""

import time
import zlib
from itertools import islice
from multiprocessing.connection import Connection
from typing import Any, List, Optional, Tuple

from common import QUEUE, Busy, Counters, connect
from events import Source
from partition import partition_of
from plan import Plan

Row = Tuple[int, str, Optional[str], Optional[bytes]]  # number, partition, message, payload

INSERT = """
INSERT INTO demo.sent (number, partition, producer)
SELECT number, partition, %s FROM unnest(%s::bigint[], %s::text[]) AS e(number, partition)
"""

PUSH = """
SELECT count(CASE WHEN payload IS NULL
             THEN queen.push(%s, message::jsonb, partition, jsonb_build_object('number', number))
             ELSE queen.push_bytes(%s, payload, partition, jsonb_build_object('number', number)) END)
FROM unnest(%s::bigint[], %s::text[], %s::text[], %s::bytea[]) AS e(number, partition, message, payload)
"""


def read_input(source: Source, plan: Plan, pipes: List[Connection]) -> None:
    """Process: deal the events out to the producers, no faster than the plan's rate."""
    batches: List[List[Row]] = [[] for _ in pipes]
    start = time.monotonic()
    for count, event in enumerate(islice(source.events(), plan.total), 1):
        partition = partition_of(event.key, plan.shared)
        number = zlib.crc32(partition.encode()) % len(pipes)
        batches[number].append((event.number, partition, event.message, event.payload))
        if len(batches[number]) == plan.batch:
            if plan.rate:
                time.sleep(max(0, start + count / plan.rate - time.monotonic()))
            pipes[number].send(batches[number])
            batches[number] = []
    for pipe, batch in zip(pipes, batches):
        if batch:
            pipe.send(batch)
        pipe.send(None)


def push_batch(cursor: Any, producer: int, batch: List[Row]) -> None:
    """The events and the producer's rows, in the transaction that is open."""
    numbers, partitions, messages, payloads = map(list, zip(*batch))
    cursor.execute(INSERT, (producer, numbers, partitions))
    cursor.execute(PUSH, (QUEUE, QUEUE, numbers, partitions, messages, payloads))


def produce(number: int, pipe: Connection, counters: Counters) -> None:
    """Process: push batches from the pipe until it brings None."""
    busy = Busy(counters)
    connection = connect(f"producer {number}")
    cursor = connection.cursor()
    transaction = 0
    while (batch := pipe.recv()) is not None:
        with busy:
            if transaction % 7 == 0:
                push_batch(cursor, number, batch)
                connection.rollback()
                counters.rollbacks += 1
            if transaction % 7 == 3:
                cursor.execute("SAVEPOINT here")
                push_batch(cursor, number, batch)
                cursor.execute("ROLLBACK TO SAVEPOINT here")
                counters.rollbacks += 1
            push_batch(cursor, number, batch)
            connection.commit()
        counters.events += len(batch)
        counters.commits += 1
        transaction += 1
    connection.close()
