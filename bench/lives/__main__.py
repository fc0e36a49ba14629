"""python3 -m lives BENCHMARK"""
import signal
import sys

from . import (events, flows, handlers, held_snapshot, keeper, libraries, payloads, results, river, steps,
               worker_costs, working_jobs)
from .interfaces import table
from .servers import Failure

BENCHMARKS = {
    "worker_costs": worker_costs.run,
    "interfaces": table.run,
    "working_jobs": working_jobs.run,
    "single_jobs": libraries.single_jobs,
    "backlog": libraries.backlog,
    "river": river.run,
    "celery": libraries.celery,
    "results": results.run,
    "libraries": libraries.python_and_ruby,
    "payloads": payloads.run,
    "events": events.run,
    "retention": keeper.run,
    "held_snapshot": held_snapshot.run,
    "handlers": handlers.run,
    "flows": flows.run,
    "steps": steps.run,
}

if len(sys.argv) != 2 or sys.argv[1] not in BENCHMARKS:
    sys.exit(f"usage: bench/lives.sh {'|'.join(BENCHMARKS)}")
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # unwinds, and so stops the servers
try:
    BENCHMARKS[sys.argv[1]]()
except Failure as failure:
    sys.exit(f"{sys.argv[1]}: {failure}")
