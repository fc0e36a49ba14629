#!/usr/bin/env bash
# run.sh: what "make bench" runs, on a server of its own. Prints Markdown tables; docs/benchmarks.md keeps them with their
# date and machine. Speeds differ between machines and hours: only ratios of one run mean something.
# BENCHES="lives wake …" picks from the names below; "lives" stands for all of bench/lives.sh. speed and peers need pgmq's sources in PGMQ=dir.
# Each script's head says what else can be set.
set -euo pipefail
[ -z "${PGMQ:-}" ] || PGMQ=$(cd "$PGMQ" && pwd)
[ -z "${PEERS:-}" ] || PEERS=$(cd "$PEERS" && pwd)
cd "$(dirname "$0")"
[ "$(stat -f -c %T "${TMPDIR:-/tmp}")" != tmpfs ] || printf '**%s is in memory, so no commit below is durable.** Name a disk in TMPDIR.\n\n' "${TMPDIR:-/tmp}"

lives="worker_costs interfaces working_jobs single_jobs backlog river celery results libraries payloads events retention held_snapshot handlers flows steps"
all="lives hotlist wake idle idle_partitions databases space history timers workqueue finished dead jobs job_types stored_history failing_type keys limits rights browse
	retries capture projection listing send export memory state pages worker idle_workers release founding cluster idle_proxy cluster_faults"
if [ -n "${PGMQ:-}" ]; then all+=" speed peers"; else all+=" push"; fi

declare -A aliases=([lives]=$lives [node_peers]="single_jobs backlog" [enqueue]=payloads [activity]=pages)
chosen=
for bench in ${BENCHES:-$all}; do chosen+=" ${aliases[$bench]:-$bench}"; done

for bench in $chosen; do
	case $bench in
		worker_costs) printf '## What workers cost\n\n' ;;
		interfaces) printf '## Each feature through each interface\n\n' ;;
		working_jobs) printf '## Jobs that take 100 ms\n\n' ;;
		single_jobs) printf '## Single jobs from Node\n\n' ;;
		backlog) printf '## A backlog of jobs\n\n' ;;
		river) printf '## Go against River, on stock settings\n\n' ;;
		celery) printf '## Celery\n\n' ;;
		results) printf '## Results of Celery\n\n' ;;
		libraries) printf '## Python and Active Job\n\n' ;;
		payloads) printf '## Payloads, retries and delays\n\n' ;;
		events) printf '## Events of many customers\n\n' ;;
		retention) printf '## Retention\n\n' ;;
		held_snapshot) printf '## While a snapshot is held\n\n' ;;
		handlers) printf '## SQL functions as consumers\n\n' ;;
		flows) printf '## Flows\n\n' ;;
		steps) printf '## Steps\n\n' ;;
		push) printf '## Single pushes against an INSERT and PgQ\n\n' ;;
		hotlist) printf '## A pop of any partition, by the number of partitions\n\n' ;;
		wake) printf '## From a push to a waiting consumer\n\n' ;;
		idle) printf '## Nothing happens, and %s consumers wait\n\n' "${WAITERS:-100}" ;;
		idle_partitions) printf '## Idle partitions\n\n' ;;
		idle_proxy) printf '## Idle consumers on a proxy\n\n' ;;
		databases) printf '## Many databases, on stock settings\n\n' ;;
		full_pool) printf '## More pending partitions than the hot-list holds\n\n' ;;
		space) printf '## Disk space after a backlog, on stock settings\n\n' ;;
		history) printf '## The same row or key again and again\n\n' ;;
		timers) printf '## Timers\n\n' ;;
		workqueue) printf '## Work queues\n\n' ;;
		finished) printf '## Finished and postponed jobs\n\n' ;;
		dead) printf '## Many jobs in one statement\n\n' ;;
		memory) printf '## Shared memory\n\n' ;;
		state) printf '## The state of queues\n\n' ;;
		pages) printf '## The pages of queen ui\n\n' ;;
		cluster) printf '## Several servers\n\n' ;;
		cluster_faults) printf '## Several servers that fail\n\n' ;;
		wide) printf '## Very many partitions\n\n' ;;
		jobs) printf '## Looking at jobs\n\n' ;;
		job_types) printf '## Job types\n\n' ;;
		stored_history) printf '## 90 days of history\n\n' ;;
		failing_type) printf '## From a failure to the overview and an alert\n\n' ;;
		keys) printf '## Keys in work queues\n\n' ;;
		limits) printf '## Limits with many keys\n\n' ;;
		rights) printf '## Rights for single queues\n\n' ;;
		send) printf '## Sending files against \\copy\n\n' ;;
		export) printf '## Export and import against \\copy\n\n' ;;
		browse) printf '## Looking at a log\n\n' ;;
		retries) printf '## Retries after an outage, on stock settings\n\n' ;;
		capture) printf '## Capturing a table, on stock settings\n\n' ;;
		projection) printf '## A projection against a trigger, on stock settings\n\n' ;;
		listing) printf '## The memory of commands that list large jobs\n\n' ;;
		worker) printf '## Programs and URLs as workers\n\n' ;;
		idle_workers) printf '## An idle worker on 100 queues\n\n' ;;
		release) printf '## Against the last release\n\n' ;;
		long_run) printf '## A long run\n\n' ;;
		founding) printf '## What a dedup key costs\n\n' ;;
		speed) printf '## Against COPY, PgQ and pgmq\n\n' ;;
		peers) printf '## The calls that take jsonb, against pgmq and PgQ\n\n' ;;
		*) echo "run.sh: no such benchmark: $bench" >&2 && exit 1 ;;
	esac
	if [[ " $lives " == *" $bench "* ]]; then
		./lives.sh "$bench"
	elif [ "$bench" = push ]; then
		PARTS=bars ./peers.sh
	else
		"./$bench.sh"
	fi
	echo
done
