#!/usr/bin/env bash
# speed.sh: queen's fastest calls against COPY, PgQ and pgmq, by the processor time of the whole server, with durable commits.
#
#   PGMQ=dir BENCHES=speed make bench     dir: pgmq's sources; see peers.sh
#   REPS=5 rounds, SECONDS_EACH=3 a run;  ROWS=regex: only the comparisons whose name matches
#
# In each round every side has a turn, in alternating order: it gets a new database, adds messages, is vacuumed and analyzed, and
# consumes them. Messages have 200 bytes and all differ. All sides use prepared statements, binary parameters and binary results, and
# their clients receive each message with its id; bench/client/sides.cpp has the statements. What a client says that it has added or
# consumed is checked in the tables. Consuming includes the DELETE for pgmq and work queues. Logs and PgQ delete later, which is not
# included, and neither is vacuum: bench/lives has whole lives.
#
# queen: a batch goes to a random one of 100 partitions, or gets a random key. In the rows "mixed", each message does.
#        A consumer acknowledges in its next call.
# COPY:  into a table with one bytea column and no index, and all of it out again. COPY writes its pages itself, so in this
#        comparison all sides end their adding with a checkpoint.
# PgQ:   batches go straight into the event table. A tick has 5,000 events, and a subscription has one consumer.
# pgmq:  send() or send_batch(); delete() in the statement of the next read(), so one commit, like queen. Its read_grouped(), which
#        knows keys, is not measured.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

each=${SECONDS_EACH:-3} reps=${REPS:-5}
need_pgmq
install_peers
build_client

declare -A create=(
	[log]="CREATE EXTENSION queen; SELECT queen.create_queue('q'); SELECT queen.subscribe('q', 'default')"
	[work]="CREATE EXTENSION queen; SELECT queen.create_queue('q', 'work')"
	[pgmq]="CREATE EXTENSION pgmq; SELECT pgmq.create('q')"
	[pgq]="CREATE EXTENSION pgq; SELECT pgq.create_queue('q'); SELECT pgq.register_consumer('q', 'c')"
	[copy]="CREATE TABLE bytes (payload bytea)"
) backlog=(
	[log]="SELECT sum(end_offset - base_offset + 1) - (SELECT coalesce(sum(committed + 1), 0) FROM queen.log_cursors) FROM queen.log_segments"
	[work]="SELECT count(*) FROM queen.messages"
	[pgmq]="SELECT count(*) FROM pgmq.q_q"
	[pgq]="SELECT count(*) FROM pgq.event_template WHERE NOT txid_visible_in_snapshot(ev_txid,
		(SELECT tick_snapshot FROM pgq.tick JOIN pgq.subscription ON tick_id = sub_last_tick))"
	[copy]="SELECT count(*) FROM bytes"
)
create[bytes]=${create[log]} backlog[bytes]=${backlog[log]} create[mixed]=${create[work]} backlog[mixed]=${backlog[work]}
create[mixed_log]=${create[log]} backlog[mixed_log]=${backlog[log]}

# step add|consume SIDE SETTING…: notes what it costs, and sets moved to the number of messages
step() {
	local name=$1.$2 wal_before cpu_before result
	wal_before=$(wal_position) cpu_before=$(server_cpu)
	result=$("$client" "$1" "${@:3}")
	read -r moved _ <<<"$result"
	[ "$moved" -gt 0 ] || die "$name: no messages"
	[ "$1/${checkpoints:-}" != add/yes ] || execute CHECKPOINT
	note "$name" "$(quotient $(($(server_cpu) - cpu_before)) "$moved")"
	note "$name.wal" "$(quotient $(($(wal_position) - wal_before)) "$moved")"
}

# turn KIND[:KEYS] BATCH CLIENTS
turn() {
	local kind=${1%:*} keys=0 before moved
	local -x PGDATABASE=turn
	[[ $1 != *:* ]] || keys=${1#*:}
	local settings=(side="$kind" keys="$keys" batch="$2" clients="$3" seconds="$each")

	createdb turn
	execute "${create[$kind]}" CHECKPOINT
	step add "$1" "${settings[@]}"
	[ "$(answer "${backlog[$kind]}")" = "$moved" ] || die "$1: $moved messages were added, but others are there"

	# A log is consumed faster than it is filled, and the consumers must have work for most of their time.
	case $kind in log | bytes | mixed_log) PGOPTIONS='-c synchronous_commit=off' "$client" add "${settings[@]}" >/dev/null ;; esac
	case $kind in pgq | copy) settings+=(clients=1) ;; esac
	[ "$kind" != pgq ] || execute "SELECT pgq.force_tick('q')" "SELECT pgq.ticker('q')"
	execute 'VACUUM ANALYZE'
	before=$(answer "${backlog[$kind]}")
	step consume "$1" "${settings[@]}"
	if [ "$kind" = copy ]; then
		((moved % before == 0)) || die "COPY has not returned whole tables"
	else
		[ "$(answer "${backlog[$kind]}")" = $((before - moved)) ] || die "$1: $moved messages were consumed, but others are gone"
	fi
	dropdb --force turn
}

both_wal() { echo $(($(median "add.$1.wal") + $(median "consume.$1.wal"))); }

# compare BATCH CLIENTS 'NAME|SIDE|PEER|BAR OF ADDING|BAR OF CONSUMING'…: a row for each; they share their turns
compare() {
	local batch=$1 clients=$2 chosen=() sides=() comparison name side peer step cells i
	local -A bar
	shift 2
	for comparison; do
		IFS='|' read -r name side peer _ <<<"$comparison"
		[[ "$name, batch $batch, clients $clients" =~ ${ROWS:-.} ]] || continue
		chosen+=("$comparison")
		for side in "$side" "$peer"; do [[ " ${sides[*]} " == *" $side "* ]] || sides+=("$side"); done
	done
	forget
	for ((i = 0; i < reps && ${#sides[@]} > 0; i++)); do
		for side in "${sides[@]}"; do turn "$side" "$batch" "$clients"; done
		mapfile -t sides < <(printf '%s\n' "${sides[@]}" | tac)
	done
	for comparison in "${chosen[@]}"; do
		IFS='|' read -r name side peer 'bar[add]' 'bar[consume]' <<<"$comparison"
		cells=()
		for step in add consume; do
			cells+=("$(median "$step.$side" 1) / $(median "$step.$peer" 1)" "$(compared "$step.$peer" "$step.$side" | awk -F ' [|] ' '{ print $3 " (" $4 ")" }')")
			[ -z "${bar[$step]}" ] || bars+=("- Bar: $name, $step $batch, clients $clients $(at_least "${bar[$step]}")")
		done
		row "$name" "$batch" "$clients" "${cells[@]}" "$(both_wal "$side") / $(both_wal "$peer")"
	done
}

printf '%s. Processor time and WAL are for a message: queen / the other.\n\n' "$peers"
bars=()
head_row comparison batch clients "adding, µs" speed "consuming, µs" speed "WAL, bytes"
checkpoints=yes compare 1000 2 "log of bytes / COPY|bytes:100|copy|1.3|1.3" "log of bytes / PgQ|bytes:100|pgq|2.5|2.5"
compare 1000 2 "log / pgmq|log:100|pgmq|4|14"
work=("work queue / pgmq|work|pgmq|1.5|1.8" "200 keys / pgmq|work:200|pgmq|1.1|1.2" "100,000 keys / pgmq|work:100000|pgmq|1.1|1.2"
	"200 keys, mixed / pgmq|mixed:200|pgmq|1.1|1.2" "100,000 keys, mixed / pgmq|mixed:100000|pgmq|1.1|1.2")
compare 100 1 "${work[@]}"
compare 100 8 "log / pgmq|log:100|pgmq|3.5|8" "log, mixed / pgmq|mixed_log:100|pgmq" "${work[@]}"
for clients in 1 8; do
	compare 1 "$clients" "log / pgmq|log:100|pgmq|1.3|2" "work queue / pgmq|work|pgmq|1.3|2"
done
printf '%s\n' "" "${bars[@]}"
