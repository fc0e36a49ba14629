#!/usr/bin/env bash
# run.sh: what "make bench" runs, on a server of its own. Prints Markdown tables; docs/benchmarks.md keeps them with their
# date and machine. Speeds differ between machines and hours: only ratios of one run mean something.
# BENCHES="push hotlist wake idle databases space held_snapshot history retention timers workqueue enqueue finished dead jobs job_types failing_type keys limits rights browse listing send export memory state activity pages worker idle_workers release founding cluster cluster_faults speed peers node_peers celery" picks; speed and peers, only with PGMQ=dir, need pgmq's sources there.
# Each script's head says what else can be set.
set -euo pipefail
[ -z "${PGMQ:-}" ] || PGMQ=$(cd "$PGMQ" && pwd)
[ -z "${PEERS:-}" ] || PEERS=$(cd "$PEERS" && pwd)
cd "$(dirname "$0")"
[ "$(stat -f -c %T "${TMPDIR:-/tmp}")" != tmpfs ] || printf '**%s is in memory, so no commit below is durable.** Name a disk in TMPDIR.\n\n' "${TMPDIR:-/tmp}"

for bench in ${BENCHES:-push hotlist wake idle databases space held_snapshot history retention timers workqueue enqueue finished dead jobs job_types failing_type keys limits rights browse listing send export memory state activity pages worker idle_workers release founding cluster cluster_faults ${PGMQ:+speed peers} node_peers celery}; do
	case $bench in
		push) printf '## Commits with pushes against bare INSERTs\n\n' ;;
		hotlist) printf '## A pop of any partition, by the number of partitions\n\n' ;;
		wake) printf '## From a push to a waiting consumer\n\n' ;;
		idle) printf '## Nothing happens, and %s consumers wait\n\n' "${WAITERS:-100}" ;;
		databases) printf '## Many databases, on stock settings\n\n' ;;
		full_pool) printf '## More pending partitions than the hot-list holds\n\n' ;;
		space) printf '## Disk space after a backlog, on stock settings\n\n' ;;
		held_snapshot) printf '## A held snapshot: push + pop + ack a second, 10 partitions, %s clients\n\n' "${HELD_CLIENTS:-4}" ;;
		history) printf '## The same row or key again and again\n\n' ;;
		retention) printf '## Retention under load\n\n' ;;
		timers) printf '## Timers\n\n' ;;
		workqueue) printf '## Work queues\n\n' ;;
		finished) printf '## Finished and postponed jobs\n\n' ;;
		enqueue) printf '## Jobs with options of their own\n\n' ;;
		dead) printf '## Many jobs in one statement\n\n' ;;
		memory) printf '## Shared memory\n\n' ;;
		state) printf '## The state of queues\n\n' ;;
		activity) printf '## Consumers and throughput\n\n' ;;
		pages) printf '## The pages of queen ui\n\n' ;;
		cluster) printf '## Several servers\n\n' ;;
		cluster_faults) printf '## Several servers that fail\n\n' ;;
		wide) printf '## Very many partitions\n\n' ;;
		jobs) printf '## Looking at jobs\n\n' ;;
		job_types) printf '## Job types\n\n' ;;
		failing_type) printf '## From a failure to the overview and an alert\n\n' ;;
		keys) printf '## Keys in work queues\n\n' ;;
		limits) printf '## Limits with many keys\n\n' ;;
		rights) printf '## Rights for single queues\n\n' ;;
		send) printf '## Sending files against \\copy\n\n' ;;
		export) printf '## Export and import against \\copy\n\n' ;;
		browse) printf '## Looking at a log\n\n' ;;
		listing) printf '## The memory of commands that list large jobs\n\n' ;;
		worker) printf '## Programs and URLs as workers\n\n' ;;
		idle_workers) printf '## An idle worker on 100 queues\n\n' ;;
		celery) printf '## Celery, against Redis\n\n' ;;
		release) printf '## Against the last release\n\n' ;;
		long_run) printf '## A long run\n\n' ;;
		founding) printf '## What a dedup key costs\n\n' ;;
		speed) printf '## Against COPY, PgQ and pgmq\n\n' ;;
		peers) printf '## The calls that take jsonb, against pgmq and PgQ\n\n' ;;
		node_peers) printf '## From Node, against pg-boss and graphile-worker\n\n' ;;
		*) echo "run.sh: no such benchmark: $bench" >&2 && exit 1 ;;
	esac
	"./$bench.sh"
	echo
done
