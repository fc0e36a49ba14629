#!/usr/bin/env bash
# node_peers.sh: work queues from Node, against pg-boss and graphile-worker: jobs added and worked a second, and their costs.
# With --bars, it prints only the rows that bench/peers.sh ends with.
#
#   PEERS=dir make bench   dir: where "npm install pg pg-boss@12 graphile-worker" was run
#   NODE=node              the peers need version 22.18 or later
#   JOBS=50000             how many are added and worked in batches; a tenth of them one at a time
#   BATCH=500              jobs in a batch, for all three
#   REPS (3), SYNC ("on off"): see bench/common.sh
#   a quick look: PEERS=dir BENCHES=node_peers REPS=1 SYNC=off JOBS=2000 make bench
#
# Each side in turn gets a new database, one Node process with four connections, and a warm-up; medians. A job does nothing.
# queen: enqueue_batch() and enqueue(), then dequeue() and acknowledge_batch(), or acknowledge().
# pg-boss: insert() and send(), then fetch() and complete(), which do not pause between polls as work() does. It keeps completed jobs; the others delete them.
# graphile-worker: addJobs(), which always returns the jobs, and addJob(), then its runner, which gets a fifth connection to listen on. For batches it has
# the settings of its page on performance (24 jobs at a time, a local queue, batched completion), otherwise it runs four jobs at a time.
# Latency is that of one add, or of taking and completing; graphile-worker's runner does not show the latter.
. "$(dirname "$0")/common.sh"

[ -d "${PEERS:-}/node_modules/pg-boss" ] || die "where are the peers? PEERS=dir make bench, where \"npm install pg pg-boss@12 graphile-worker\" was run"
peers=$(cd "$PEERS" && pwd)
node=${NODE:-node} batch=${BATCH:-500} jobs=${JOBS:-50000}
export -f server_cpu

# turns SYNC SINGLES SIDE…
turns() {
	local side what rate cpu wal p50 p99
	forget
	for _ in $(seq "$reps"); do
		for side in "${@:3}"; do
			createdb peers
			PGDATABASE=peers PGOPTIONS="-c synchronous_commit=$1" NODE_PATH=$peers/node_modules \
				"$node" "$(dirname "$0")/node_peers.js" "$side" "$jobs" "$batch" "$2" >"$dir/report"
			dropdb --force peers
			while read -r what rate cpu wal p50 p99; do
				note "$what.$side" "$rate"
				note "$what.$side.cpu" "$cpu"
				note "$what.$side.wal" "$wal"
				note "$what.$side.p50" "$p50"
				note "$what.$side.p99" "$p99"
			done <"$dir/report"
		done
	done
}

if [ "${1:-}" = --bars ]; then
	turns on 0 queen graphile-worker
	row "work queue / graphile-worker: add $batch" on 4 "$(compared add.queen add.graphile-worker)" "≥ 3"
	row "work queue / graphile-worker: work $batch" on 4 "$(compared work.queen work.graphile-worker)" "≥ 1.5"
	exit
fi

version() { "$node" -p 'require(process.argv[1]).version' "$peers/node_modules/$1/package.json"; }
latency() { if [ -n "$(last "$1")" ]; then median "$1" 2; else echo –; fi; }
printf 'Node %s, pg-boss %s, graphile-worker %s\n\n' "$("$node" --version)" "$(version pg-boss)" "$(version graphile-worker)"

sides=(queen pg-boss graphile-worker)
declare -A labels=([add]="add $batch" [work]="work $batch" [add-one]="add 1" [work-one]="work 1")
head_row what synchronous_commit side jobs/s "queen / this" range "server's CPU a job, µs" "WAL bytes a job" "p50, ms" "p99, ms"
for sync in $syncs; do
	turns "$sync" $(((jobs + 9) / 10)) "${sides[@]}"
	for what in add work add-one work-one; do
		for side in "${sides[@]}"; do
			name=$what.$side cells=$(compared "$what.queen" "$what.$side")
			row "${labels[$what]}" "$sync" "$side" "${cells#*| }" "$(median "$name.cpu" 1)" "$(median "$name.wal")" \
				"$(latency "$name.p50")" "$(latency "$name.p99")"
		done
	done
done
