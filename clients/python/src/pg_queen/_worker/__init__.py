"""The worker of docs/reference/writing-a-worker.md.

These are shared with the Celery transport:
loop, leases, gauges           the one call that a worker repeats; a delivery that it holds; its progress
waker, bell                    how a call, and how a thread's sleep, is ended early
protocol, connection, health   the calls and their JSON; a connection with deadlines; health checks
witness                        the process that vouches for a pooled worker

These run an App's handlers:
worker, supervisor             the public class; the thread that keeps the deadlines and ends the worker
server, sources, cluster       the loop for one server; what it asks of each queue; a loop for each node
slots, prefetched              what may run and for how long; what was taken ahead of free slots
task, handler_lease            what takes up a slot, and each delivery in it
runner, handling, step_pool    where handlers run; the call of a handler; the connections for its steps
declaration, logbook           what is set up at the start; a log that cannot block
"""
