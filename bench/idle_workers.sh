#!/usr/bin/env bash
# idle_workers.sh: what a worker costs that waits on 100 queues, for "queen work" and each library.
#
# The workers are those of the conformance suite, one at a time, each with a concurrency of 4. SETTLE (10) seconds after its first job, the processor
# time of the worker's processes and of the server's in IDLE_SECONDS (30) is read from /proc. The bars are two connections, and no more time than the
# server uses anyway. Run it by "make bench"; BENCHES=idle_workers, WORKERS (names as in test/conformance/subjects.py), SETTLE, IDLE_SECONDS.
. "$(dirname "$0")/common.sh"

head_row "who waits" connections "worker, of a core" "server, of a core"
# shellcheck disable=SC2086 # a list
QUEEN_SERVER_PID=$QUEEN_SERVER_PID "$(dirname "$0")/../test/conformance/idle_cost.py" "${SETTLE:-10}" "${IDLE_SECONDS:-30}" \
	${WORKERS:-program python asyncio celery django node activejob}
