#!/usr/bin/env bash
# node_peers.sh: work queues from Node, against pg-boss and graphile-worker: jobs added and worked a second.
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
# graphile-worker: addJobs(), which always returns the jobs, and addJob(), then its runner with up to 25 connections. For batches it has the settings
# of its page on performance (24 jobs at a time, a local queue, batched completion), otherwise it runs four jobs at a time.
. "$(dirname "$0")/common.sh"

[ -d "${PEERS:-}/node_modules/pg-boss" ] || die "where are the peers? PEERS=dir make bench, where \"npm install pg pg-boss@12 graphile-worker\" was run"
peers=$(cd "$PEERS" && pwd)
sides="queen pg-boss graphile-worker" node=${NODE:-node} batch=${BATCH:-500}
version() { "$node" -p 'require(process.argv[1]).version' "$peers/node_modules/$1/package.json"; }
printf 'Node %s, pg-boss %s, graphile-worker %s\n\n' "$("$node" --version)" "$(version pg-boss)" "$(version graphile-worker)"

head_row "" synchronous_commit queen pg-boss graphile-worker "queen / pg-boss" "queen / graphile-worker"
for sync in $syncs; do
	forget
	for _ in $(seq "$reps"); do
		for side in $sides; do
			createdb peers
			PGDATABASE=peers PGOPTIONS="-c synchronous_commit=$sync" NODE_PATH=$peers/node_modules \
				"$node" "$(dirname "$0")/node_peers.js" "$side" "${JOBS:-50000}" "$batch" >"$dir/report"
			dropdb --force peers
			while read -r what rate; do note "$what.$side" "$rate"; done <"$dir/report"
		done
	done
	for what in add work add-one work-one; do
		queen=$(median "$what.queen") boss=$(median "$what.pg-boss") graphile=$(median "$what.graphile-worker")
		case $what in
			add) label="added, $batch at a time" ;;
			work) label="worked, $batch at a time" ;;
			add-one) label="added, one at a time" ;;
			*) label="worked, one at a time" ;;
		esac
		row "$label" "$sync" "$queen" "$boss" "$graphile" "$(quotient "$queen" "$boss" 1)" "$(quotient "$queen" "$graphile" 1)"
	done
done
