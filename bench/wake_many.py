#!/usr/bin/env python3
"""wake_many.py KIND QUEUES WAITS: compares the calls for many queues with those for one. Run by wake.sh.

Prints medians in microseconds: from just before a message's COMMIT to the return of wait and of wait_any, and their
ratio. Then the server's processor time for wait, wait_any, dequeue and dequeue_any when one queue has work."""
import select
import statistics
import sys
import time

import psycopg2
import psycopg2.extras

kind, count, waits = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
names = [f'many_{kind}_{n}' for n in range(count)]
queue = names[count // 2]
array = "'{" + ','.join(names) + "}'"
put = f"SELECT queen.{'enqueue' if kind == 'work' else 'push'}('{queue}', '1')"
take = (f"SELECT queen.complete(message_id, receipt) FROM queen.dequeue('{queue}')" if kind == 'work'
        else f"SELECT queen.pop('{queue}', auto_ack => true)")
calls = [f"CALL queen.wait('{queue}')", f'CALL queen.wait_any({array})']

producer = psycopg2.connect('', options='-c synchronous_commit=off')
producer.autocommit = True
sender = producer.cursor()
consumer = psycopg2.connect('', async_=True, options='-c synchronous_commit=off')
psycopg2.extras.wait_select(consumer)
receiver = consumer.cursor()


def run(statement: str) -> None:
    receiver.execute(statement)
    psycopg2.extras.wait_select(consumer)


def wake_up(call: str) -> float:
    receiver.execute(call)
    sender.execute(f'BEGIN; {put}')
    time.sleep(0.03)
    began = time.perf_counter()
    sender.execute('COMMIT')
    select.select([consumer], [], [])
    took = time.perf_counter() - began
    psycopg2.extras.wait_select(consumer)
    run(take)
    return took * 1e6


def cost(statement: str) -> str:
    def used() -> int:
        with open(f'/proc/{consumer.get_backend_pid()}/schedstat', encoding='ascii') as file:
            return int(file.read().split()[0])

    run(statement)
    before = used()
    for _ in range(10 * waits):
        run(statement)
    return f'{(used() - before) / waits / 1e4:.0f}'


sender.execute('SELECT queen.create_queue(q, %s) FROM unnest(%s) q', (kind, names))
if kind == 'log':
    sender.execute("SELECT queen.subscribe(q, 'default') FROM unnest(%s) q", (names,))
run(f"CALL queen.wait_any({array}, timeout => '0')")
pairs = [[wake_up(call) for call in calls] for _ in range(waits)]
one = statistics.median(pair[0] for pair in pairs)
many = statistics.median(pair[1] for pair in pairs)
sender.execute(f'{put} FROM generate_series(1, {20 * waits + 2})')
costs = [cost(call) for call in calls]
if kind == 'work':
    costs += [cost(f"SELECT queen.dequeue('{queue}')"), cost(f'SELECT queen.dequeue_any({array})')]
print(f'{one:.0f} {many:.0f} {many / one:.2f}', *(costs + ['–', '–'])[:4])
