#!/usr/bin/env bash
# node_peers.sh: the Node library against pg-boss and graphile-worker: jobs a second from add to done, and their costs.
# With --bars, it prints only the rows that bench/peers.sh ends with.
#
#   PEERS=dir              where "npm install pg pg-boss@12 graphile-worker" was run. Without it, they are installed in build/
#   NODE=node              the peers need version 22.18 or later. For an older one, conda-forge's is installed in build/
#   JOBS=50000             how many go through in batches; a tenth of them singly
#   BATCH=500              jobs in a batch
#   CONCURRENCY=24         handlers of single jobs at once, as on graphile-worker's page; it has no handlers of batches
#   BATCH_CONCURRENCY=4    handlers of batches at once. With 24, pg-boss is slower
#   REPS (3), SYNC ("on"): see bench/common.sh
#   a quick look: BENCHES=node_peers REPS=1 JOBS=5000 make bench
#
# Each side in turn gets a new database, one Node process with four producers, and a warm-up; medians. A job does nothing,
# and is done when its completion has committed. "In turn" adds all jobs and then starts the worker, after an ANALYZE that
# is not timed. "At once" adds them while the worker runs.
#
# queen: enqueue() and work(), or enqueueMany() and workBatch(), as in docs/node.md. The worker has two connections.
# pg-boss: send() or insert(), then fetch() and complete() on a connection for each handler. Its work() makes the same
# calls, but pauses for at least half a second when it has caught up. It keeps completed jobs; the others delete them.
# graphile-worker: addJob() or addJobs(), then its runner with the fastest settings of its page on performance: a local
# queue of BATCH jobs, batched completion, and a connection for each handler. It has them for single jobs, too.
SYNC=${SYNC:-on}
. "$(dirname "$0")/common.sh"

top=$(cd "$(dirname "$0")/.." && pwd)
node=${NODE:-node} batch=${BATCH:-500} jobs=${JOBS:-50000}
export -f server_cpu

skip() {
	echo "Skipped: the comparison with pg-boss and graphile-worker needs $1."
	exit
}

if ! printf '%s\n' v22.18 "$("$node" --version 2>/dev/null)" | sort -VC; then
	node=$top/build/nodejs/bin/node
	[ -x "$node" ] || { command -v micromamba && micromamba create --yes --quiet --prefix "$top/build/nodejs" \
		--override-channels --channel conda-forge nodejs=24; } >/dev/null ||
		skip "Node 22.18 or later: set NODE, or install micromamba to get it from conda-forge"
fi
PATH=$(dirname "$(command -v "$node")"):$PATH # for its npm
"$top/tools/need_npm.sh" >&2 || skip "npm, and its registry"

peers=${PEERS:-$top/build/npm-peers}
if [ -z "${PEERS:-}" ] && [ ! -e "$peers/installed" ]; then
	mkdir -p "$peers"
	npm install --prefix "$peers" --silent --no-audit --ignore-scripts pg@8 pg-boss@12 graphile-worker@0.18 >&2 ||
		skip "their packages, which npm could not install"
	touch "$peers/installed"
fi
[ -d "$peers/node_modules/pg-boss" ] || die "no peers in $peers: run \"npm install pg pg-boss@12 graphile-worker\" there"
peers=$(cd "$peers" && pwd)

# turns SYNC SINGLES SIDE…
turns() {
	local side what rate server client wal
	forget
	for _ in $(seq "$reps"); do
		for side in "${@:3}"; do
			createdb peers
			PGDATABASE=peers PGOPTIONS="-c synchronous_commit=$1" NODE_PATH=$peers/node_modules \
				timeout 900 "$node" "$top/bench/node_peers.js" "$side" "$jobs" "$batch" "$2" >"$dir/report"
			dropdb --force peers
			while read -r what rate server client wal; do
				note "$what.$side" "$rate"
				note "$what.$side.server" "$server"
				note "$what.$side.client" "$client"
				note "$what.$side.wal" "$wal"
			done <"$dir/report"
		done
	done
}

if [ "${1:-}" = --bars ]; then
	turns on 0 queen graphile-worker
	row "work queue / graphile-worker: add $batch" on 4 "$(compared add.batches.{queen,graphile-worker})" "≥ 3"
	row "work queue / graphile-worker: work $batch" on "${BATCH_CONCURRENCY:-4}" "$(compared work.batches.{queen,graphile-worker})" "≥ 1.5"
	exit
fi

version() { "$node" -p 'require(process.argv[1]).version' "$peers/node_modules/$1/package.json"; }
printf 'Node %s, pg-boss %s, graphile-worker %s\n\n' "$("$node" --version)" "$(version pg-boss)" "$(version graphile-worker)"

sides=(queen pg-boss graphile-worker)
declare -A labels=([at-once]="add to done, at once" [in-turn]="add to done, in turn" [add]="add alone" [work]="work alone")
declare -A sizes=([singly]=1 [batches]=$batch) bars=([queen]=– [pg-boss]="≥ 3" [graphile-worker]="≥ 1.5")
head_row what batch synchronous_commit side jobs/s "queen / this" range bar "server's CPU a job, µs" "Node's CPU a job, µs" "WAL bytes a job"
for sync in $syncs; do
	turns "$sync" $(((jobs + 9) / 10)) "${sides[@]}"
	for what in at-once in-turn add work; do
		for size in singly batches; do
			for side in "${sides[@]}"; do
				name=$what.$size.$side cells=$(compared "$what.$size".{queen,"$side"}) bar=–
				[[ $what != *-* ]] || bar=${bars[$side]}
				row "${labels[$what]}" "${sizes[$size]}" "$sync" "$side" "${cells#*| }" "$bar" \
					"$(median "$name.server" 1)" "$(median "$name.client" 1)" "$(median "$name.wal")"
			done
		done
	done
done
