"""The worker of docs/reference/writing-a-worker.md. One thread runs `loop`, which decides everything and never blocks.

worker                         the public class: signals, asyncio, and the thread that writes the log
loop, inbox                    what to take and when to stop; how other threads reach it
server, sources, waiter        the calls to one server, its queues, and its waiting connection
leases                         what is held there, and still to be reported
slots, task, runner, handling  what may run and for how long; where it runs; the call of a handler
prefetched                     what was taken ahead of free slots, and which of it comes next
step_pool                      the connections for the steps of jobs
declaration, cluster           what is set up at the start; following the map of a cluster
protocol, connection, health   shared with the Celery transport; `channel` is the loop's use of a connection
witness                        the process that vouches for a pooled worker, also in Celery
"""
