#!/usr/bin/env bash
# peers.sh: queen's log and work queue beside pgmq and PgQ, through the calls that take jsonb; speed.sh has the wide calls.
#
#   PGMQ=dir make bench       dir: pgmq's sources. It is installed into the benchmark's private copy of the server, nowhere else.
#   PARTS="table pairs bars"  all sides in all conditions; batches, and ways to consume a log; the ratios that queen is held to
#   table:        CLIENTS="1 8 48", BATCHES="1 100", SYNC="on off", TABLE_REPS=1, TABLE_SECONDS=1,
#                 SIDES="pgmq pgq log:1 log:100000 work work:100000" (behind the colon, the number of keys)
#   pairs, bars:  REPS=3, SECONDS_EACH=2, ROWS=regex (only the pairs whose name matches). The bars need no pgmq
#   a quick look: PGMQ=dir BENCHES=peers PARTS=table SYNC=off CLIENTS=8 make bench
#
# The sides take turns; medians. In its turn a side gets a new database, adds messages, is vacuumed and analyzed, and consumes
# them. All get the same messages as text, and give them to the client. Taking and completing are two commits. Messages are
# counted in the tables, so an empty call counts for nothing; a run that leaves less than a tenth of its backlog is repeated with
# a larger one. Latency is that of one add, or of taking and completing. Rate and latency leave out the first quarter of a run, in
# which new sessions fill their caches; processor time and WAL include it.
#
# log:   a call goes to a random one of the partitions, which exist. Consumers of one partition wait for their turn inside pop().
# pgmq:  send() or send_batch(), read() and delete(). read() keeps no order between consumers; read_grouped(), which does, is not measured.
# PgQ:   insert_event(), batches straight into current_event_table(); no keys. A subscription has one consumer, which takes a whole tick.
#        Its ticker runs once a second, so here one tick holds all that a run has added, and there is no row for single messages.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

each=${SECONDS_EACH:-2}

[ "${PARTS:-}" = bars ] || need_pgmq
install_peers
make_messages
message=$(answer "SELECT message FROM messages WHERE n = 1")
json_array=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages") sql_array=$(answer "SELECT array_agg(message ORDER BY n) FROM messages")
execute "SELECT queen.push('one segment', '$message')"
segment=$(answer "SELECT blob FROM queen.log_segments ORDER BY created_at DESC LIMIT 1")

# ---- the sides: how to make a queue, count its messages, add and consume ----

declare -A create=(
	[log]="CREATE EXTENSION queen; SELECT queen.create_queue('q')"
	[work]="CREATE EXTENSION queen; SELECT queen.create_queue('q', 'work')"
	[pgmq]="CREATE EXTENSION pgmq; SELECT pgmq.create('q')"
	[pgq]="CREATE EXTENSION pgq; SELECT pgq.create_queue('q'); SELECT pgq.register_consumer('q', 'c')"
	[insert]=$bare_table
) backlog=(
	[log]="SELECT sum(end_offset - base_offset + 1) - (SELECT coalesce(sum(committed + 1), 0) FROM queen.log_cursors) FROM queen.log_segments"
	[work]="SELECT count(*) FROM queen.messages"
	[pgmq]="SELECT count(*) FROM pgmq.q_q"
	[pgq]="SELECT count(*) FROM pgq.event_template WHERE NOT txid_visible_in_snapshot(ev_txid,
		(SELECT tick_snapshot FROM pgq.tick JOIN pgq.subscription ON tick_id = sub_last_tick))"
	[insert]="SELECT count(*) FROM bare"
) tables=([log]="queen.log_segments, queen.log_cursors" [work]=queen.messages [pgmq]=pgmq.q_q [pgq]=pgq.event_1_0)

key='\set key random(1, :keys)'
script log_keys_1 "$key" "SELECT queen.push('q', :message, :key);"
script log_keys_100 "$key" "SELECT count(*) FROM queen.push_batch('q', :json_array, :key);"
script work_1 "SELECT queen.enqueue('q', :message);"
script work_100 "SELECT count(*) FROM queen.enqueue_batch('q', :json_array);"
script work_keys_1 "$key" "SELECT queen.enqueue('q', :message, key => :key);"
script work_keys_100 "$key" "SELECT count(*) FROM queen.enqueue_batch('q', :json_array, key => :key);"
script pgmq_1 "SELECT pgmq.send('q', :message::jsonb);"
script pgmq_100 "SELECT count(*) FROM pgmq.send_batch('q', :sql_array::jsonb[]);"
script pgq_1 "SELECT pgq.insert_event('q', 'order', :message, NULL, NULL, NULL, NULL);"
script pgq_100 "INSERT INTO ${tables[pgq]} (ev_time, ev_type, ev_data) SELECT now(), 'order', unnest(:sql_array::text[])" \
	"WHERE (SELECT pgq.current_event_table('q')) = '${tables[pgq]}';"
script insert_1 "INSERT INTO bare VALUES (1, nextval('bare_offset'), 0, clock_timestamp(), :segment);"

# pgbench keeps one row of an answer, so the messages are joined into one value
take="SELECT count(*) AS n, string_agg(message::text, '') AS body"
pop="$take, coalesce(min(lease::text), '') AS lease FROM queen.pop('q', max_messages => :batch"
script log "$pop, wait => '1 s') \gset" '\if :n' "SELECT queen.ack(:lease);" '\endif'
script polling "$pop) \gset" '\if :n' "SELECT queen.ack(:lease);" '\endif'
script waiting "$pop) \gset" '\if :n' "SELECT queen.ack(:lease);" '\else' "CALL queen.wait('q', timeout => '100 ms');" '\endif'
script one_commit "$take, coalesce('{' || min(lease::text) || '}', '{}') AS leases FROM queen.pop('q', max_messages => :batch, ack => :leases) \gset"
script work "$take, array_agg(message_id) AS ids, array_agg(receipt) AS receipts FROM queen.dequeue('q', :batch) \gset" \
	'\if :n' "SELECT count(*) FROM queen.complete_batch(:ids, :receipts);" '\endif'
script pgmq "$take, array_agg(msg_id) AS ids FROM pgmq.read('q', 30, :batch) \gset" \
	'\if :n' "SELECT count(*) FROM pgmq.delete('q', :ids::bigint[]);" '\endif'
script pgq "SELECT pgq.next_batch('q', 'c') AS id \gset" "SELECT ev_data FROM pgq.get_batch_events(:id);" "SELECT pgq.finish_batch(:id);"

# ---- a turn ----

# new_queue KIND KEYS: database "turn", copied from a template that is made at its first use
declare -A templates=()
new_queue() {
	local template=peers_$1$2
	if [ -z "${templates[$template]:-}" ]; then
		templates[$template]=1
		createdb "$template"
		PGDATABASE=$template execute "${create[$1]}"
		if [ "$1" = log ]; then
			PGDATABASE=$template make_partitions q "$2"
			PGDATABASE=$template execute "SELECT queen.subscribe('q', 'default', 'latest')" "VACUUM ANALYZE"
		fi
	fi
	createdb -T "$template" turn
	[ "$1" != log ] || execute "SELECT queen.pop('q')" # fills the hot-list
}

# note_run NAME MESSAGES: of the last run
note_run() {
	local p50 p99 pace
	[ "$2" -gt 0 ] || die "$1: no messages"
	pace=$(awk -v times="$dir/times" -v seconds="$seconds" '
		{ us[NR] = $3; at[NR] = $5 + $6 / 1e6; if (at[NR] > end) end = at[NR] }
		END {
			for (i = 1; i <= NR; i++) if (at[i] > end - 0.75 * seconds) { print us[i] >times; warm++ }
			print NR == 1 ? 1 : 0.75 * NR / warm
		}' "$dir"/calls.*) # time per call when warm, against the whole run
	read -r p50 p99 < <(percentiles 50 99 <"$dir/times")
	rm "$dir"/calls.*
	note "$1" "$(quotient "$(quotient "$2" "$seconds")" "$pace")"
	note "$1.cpu" "$(quotient "$server_us" "$2")"
	note "$1.wal" "$(quotient "$wal" "$2")"
	note "$1.call" "$(quotient "$2" "$scripts")"
	note "$1.p50" "$p50"
	note "$1.p99" "$p99"
}

# turn KIND[:KEYS[:CONSUMER]] BATCH CLIENTS SYNC STEPS: notes add.SIDE and, unless STEPS is "add", consume.SIDE
turn() {
	local side=$1 batch=$2 clients=$3 sync=$4 steps=$5 kind keys consumer left wanted
	local -x PGDATABASE=turn
	IFS=: read -r kind keys consumer <<<"$side"
	local adder=$kind${keys:+_keys}_$batch logged=(-l --log-prefix="$dir/calls")
	local input=(-D keys="${keys:-1}" -D message="$message" -D json_array="$json_array" -D sql_array="$sql_array" -D segment="$segment")

	new_queue "$kind" "$keys"
	measure "$adder" "$clients" "$sync" "${input[@]}" "${logged[@]}"
	left=$(answer "${backlog[$kind]}")
	[ "$left" = $((scripts * batch)) ] || die "$side: $((scripts * batch)) messages were added, but $left are there"
	note_run "add.$side" "$left"

	case $steps/$kind/$batch in
		add/* | */pgq/1) ;;
		*/pgq/*)
			execute "VACUUM ANALYZE ${tables[pgq]}" "SELECT pgq.force_tick('q')" "SELECT pgq.ticker('q')"
			measure_run pgq 1 "$sync" -t 1 "${logged[@]}"
			note_run "consume.$side" $((left - $(answer "${backlog[pgq]}")))
			;;
		*)
			wanted=$left
			[[ $kind/$batch != log/100 && $consumer != one_commit ]] || wanted=$((2 * left)) # consumed about as fast as added
			for (( ; ; wanted *= 2)); do
				[ "$left" = "$wanted" ] || run "$adder" 2 off "${input[@]}" -t $(((wanted - left) / batch / 2 + 1))
				execute "VACUUM ANALYZE ${tables[$kind]}"
				[ "$left" = "$wanted" ] || wanted=$(answer "${backlog[$kind]}")
				measure "${consumer:-$kind}" "$clients" "$sync" -D batch="$batch" -D leases='{}' "${logged[@]}"
				[ "$consumer" != one_commit ] || execute "SELECT queen.release(lease) FROM queen.log_cursors WHERE lease IS NOT NULL"
				left=$(answer "${backlog[$kind]}")
				[ $((left * 10)) -lt "$wanted" ] || break
				rm "$dir"/calls.*
			done
			note_run "consume.$side" $((wanted - left))
			;;
	esac
	dropdb --force turn
}

# ---- tables ----

# all_sides BATCH CLIENTS SYNC: their rows
all_sides() {
	local sides=${SIDES:-pgmq pgq log:1 log:100000 work work:100000} each=${TABLE_SECONDS:-1} i side step name kind keys clients
	forget
	for ((i = 0; i < ${TABLE_REPS:-1}; i++)); do
		for side in $sides; do turn "$side" "$@" both; done
	done
	for step in add consume; do
		for side in $sides; do
			name=$step.$side clients=$2
			[ -f "$dir/$name.sample" ] || continue
			[ "$name" != consume.pgq ] || clients=1
			IFS=: read -r kind keys _ <<<"$side"
			row "$step $1" "$3" "$clients" "$kind" "${keys:-–}" "$(median "$name")" "$(median "$name.cpu" 1)" "$(median "$name.wal")" \
				"$(median "$name.p50" 2)" "$(median "$name.p99" 2)" "$(median "$name.call" 1)"
		done
	done
}

part_table() {
	local batch sync clients
	head_row what synchronous_commit clients side keys messages/s "server's CPU a message, µs" "WAL bytes a message" "p50, ms" "p99, ms" "messages a call"
	for batch in ${BATCHES:-1 100}; do
		for sync in $syncs; do
			for clients in ${CLIENTS:-1 8 48}; do all_sides "$batch" "$clients" "$sync"; done
		done
	done
}

# pair NAME FIRST SECOND BATCH CLIENTS SYNC STEP[=BAR]…: a row for each step
pair() {
	local name=$1 first=$2 second=$3 batch=$4 clients=$5 sync=$6 steps=add sides=("$2" "$3") i step bar
	shift 6
	[[ $name =~ ${ROWS:-.} ]] || return 0
	[[ $* != *consume* ]] || steps=both
	forget
	for ((i = 0; i < reps; i++)); do
		turn "${sides[i % 2]}" "$batch" "$clients" "$sync" "$steps"
		turn "${sides[1 - i % 2]}" "$batch" "$clients" "$sync" "$steps"
	done
	for step; do
		IFS='=' read -r step bar <<<"$step"
		row "$name: $step $batch" "$sync" "$clients" "$(compared "$step.$first" "$step.$second")" ${bar:+"$(at_least "$bar")"}
	done
}
pair_head() { head_row "first / second" synchronous_commit clients "first, messages/s" second ratio range "$@"; }

part_pairs() {
	local sync
	pair_head
	for sync in $syncs; do
		pair "log, 100 partitions, batches / pgmq" log:100 pgmq 100 8 "$sync" add consume
		pair "work queue, batches / pgmq" work pgmq 100 8 "$sync" add consume
		pair "one partition, waiting / polling" log:1:waiting log:1:polling 100 8 "$sync" consume
		pair "100 partitions, ack and next pop in one commit / in two" log:100:one_commit log:100:polling 1 8 "$sync" consume
	done
}

part_bars() {
	pair_head bar
	pair "log, one partition / PgQ" log:1 pgq 1 8 off add=1.0
	pair "log, one partition / PgQ" log:1 pgq 1 48 off add=1.0
	pair "log, one partition / INSERT" log:1 insert 1 1 on add=0.9
	pair "log, one partition / INSERT" log:1 insert 1 8 on add=0.9
	pair "log, one partition / INSERT" log:1 insert 1 48 on add=0.7
}

echo "$peers; messages of some 200 bytes."
for part in ${PARTS:-table pairs bars}; do
	echo
	"part_$part"
done
for template in "${!templates[@]}"; do dropdb --force "$template"; done
