#!/usr/bin/env bash
# wide.sh: a queue of very many partitions, against a queue of one. A million partitions take about ten minutes, and 6 GB of disk.
#
#   WIDTH=1000000      how many partitions
#   PARTS="calls restart push"   what is measured besides creating them
#   REPS (3) runs or pairs; PUSH_SECONDS (15) for a pair of pushes, which is one queen.collect_interval; PUSH_SYNC (on), CLIENTS (4)
#
# Each side has a server of its own. All figures but the delivery after a restart are processor time.
#   creating     the whole server's, in ten slices by turns; commits of 10,000 partitions with one tiny message each
#   calls        the backend's, each call in a new session
#   restart      a client connects and pops until it has the group's only message, which is in the middle partition and was
#                pushed before half of all others. The system's file cache stays warm
#   pushes       the whole server's; both sides run at once. Messages have 200 bytes, and a batch of 100 goes to one random
#                partition. "After a restart" are the first five pairs, with all that the server has done since its start.
#                "Warm" follows a push to every partition
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

width=${WIDTH:-1000000} parts=${PARTS:-calls restart push}
each=${PUSH_SECONDS:-15}
declare -A host=([wide]=$PGHOST) data=([wide]=$QUEEN_SERVER_DATA) log=([wide]=$QUEEN_SERVER_LOG)
trap 'rm -rf "$dir"; wait' EXIT

# start_server NAME: it runs until dir is gone
start_server() {
	# shellcheck disable=SC2016 # for the inner shell
	env -u PGHOST -u PGDATABASE "$top/tools/with_server.sh" -c "shared_buffers=$(answer 'SHOW shared_buffers')" \
		-c "max_wal_size=$(answer 'SHOW max_wal_size')" sh -c 'echo "$PGHOST $QUEEN_SERVER_DATA $QUEEN_SERVER_LOG" >"$1"
			while [ -e "$1" ] && kill -0 "$2"; do sleep 1; done' - "$dir/$1.server" $$ >"$dir/$1.log" 2>&1 &
	until [ -s "$dir/$1.server" ]; do
		kill -0 $! 2>/dev/null || { cat "$dir/$1.log" >&2; die "the server $1 does not start"; }
		sleep 1
	done
	read -r "host[$1]" "data[$1]" "log[$1]" <"$dir/$1.server"
}

# on SERVER COMMAND…
on() (
	export PGHOST=${host[$1]} QUEEN_SERVER_DATA=${data[$1]} QUEEN_SERVER_LOG=${log[$1]}
	QUEEN_SERVER_PID=$(head -n 1 "$QUEEN_SERVER_DATA/postmaster.pid")
	"${@:2}"
)

# result WHAT UNIT SAMPLE: a row
result() { row "$1" "$2" "$(median "$3")" "$(range "$3")"; }

by_push="queen.push('wide', '1', n::text) FROM generate_series(low, high) n"
by_push_many="queen.push_many('wide', array_agg('1'::text), array_agg(n::text)) FROM generate_series(low, high) n"

# push_to CALL FIRST LAST: prints the nanoseconds for each partition
push_to() {
	local before
	before=$(server_cpu)
	execute "DO \$\$ DECLARE high int; BEGIN FOR low IN $2..$3 BY 10000 LOOP
		high := least(low + 9999, $3); PERFORM $1; COMMIT;
	END LOOP; END \$\$"
	quotient $((($(server_cpu) - before) * 1000)) $(($3 - $2 + 1)) 0
}

# visit CALL: prints the nanoseconds for each partition
visit() {
	local cpu="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::numeric"
	psql -qXAt -v ON_ERROR_STOP=1 <<SQL
SELECT $cpu AS before \gset
SELECT $1 AS result \gset
SELECT round(($cpu - :before) / $width);
SQL
}

# visits WHAT CALL: a row. GROUP in the call is another group each time.
visits() {
	local n
	forget
	for ((n = 0; n < reps; n++)); do visit "${2//GROUP/g$n}" >>"$dir/wide.sample"; done
	result "$1" 'ns a partition' wide
}

milliseconds() { date +%s%3N; }

# old_message: prints the milliseconds from a restart until a pop has returned it
old_message() {
	local began taken=0
	execute "SELECT queen.seek('wide', 'g0', 0, partition => '$(((width + 1) / 2))')"
	restart_server
	began=$(milliseconds)
	until [ "$taken" = 1 ]; do
		[ $(($(milliseconds) - began)) -lt 300000 ] || die "no delivery after a restart"
		taken=$(PGOPTIONS='-c synchronous_commit=off' answer "SELECT count(*) FROM queen.pop('wide', 'g0', auto_ack => true, wait => '10 s')") || exit
	done
	echo $(($(milliseconds) - began))
}

# push_run SERVER PARTITIONS SCRIPT SINCE_START: notes the nanoseconds for each commit
push_run() {
	local samples=$dir before=0
	dir=$dir/$1.run
	mkdir -p "$dir"
	cp "$samples/$3.sql" "$dir"
	[ "$4" = yes ] || before=$(server_cpu)
	measure "$3" "${CLIENTS:-4}" "${PUSH_SYNC:-on}" -D width="$2" -D message="$message" -D messages="$json_array"
	dir=$samples note "$1" "$(quotient $((($(server_cpu) - before) * 1000)) "$scripts" 0)"
}

# pushes WHAT SCRIPT PAIRS RESTARTED: a row
pushes() {
	local n since_start=$4
	forget
	for ((n = 0; n < $3; n++)); do
		on narrow push_run narrow 1 "$2" "$since_start" &
		on wide push_run wide "$width" "$2" "$since_start"
		wait $!
		since_start=no
	done
	row "$1" 'ns a commit' "$(compared wide narrow)" '≤ 1.2' "$(awk -v ratio="$(median compared 2)" 'BEGIN { print (ratio <= 1.2) ? "met" : "MISSED" }')"
}

start_server narrow
for side in wide narrow; do on $side use_database wide; done
on narrow use_database many
export PGDATABASE=wide

head_row "$width partitions" unit median range
for ((slice = 0; slice < 10; slice++)); do
	bounds=($((width * slice / 10 + 1)) $((width * (slice + 1) / 10)))
	on wide push_to "$by_push" "${bounds[@]}" >>"$dir/wide.sample"
	PGDATABASE=many on narrow push_to "$by_push_many" "${bounds[@]}" >>"$dir/many.sample"
done
on narrow dropdb --force many
result 'creating them by push' 'ns a partition' wide
result 'creating them by push_many' 'ns a partition' many
disk=$(queen_megabytes)

visits 'subscribe at latest' "queen.subscribe('wide', 'GROUP', 'latest')"
group_disk=$((($(queen_megabytes) - disk) / reps))
if [[ $parts = *calls* ]]; then
	visits "a group's first pop, which finds nothing" "(SELECT count(*) FROM queen.pop('wide', 'GROUP'))"
fi
if [[ $parts = *restart* ]]; then
	forget
	for ((n = 0; n < reps; n++)); do on wide old_message >>"$dir/wide.sample"; done
	result 'the lone old message after a restart' ms wide
fi
if [[ $parts = *calls* ]]; then
	reps=1 visits 'lag, once' "(SELECT count(*) FROM queen.lag('wide', 'GROUP'))"
	reps=1 visits 'seek_to_end, once' "queen.seek_to_end('wide', 'GROUP')"
fi

if [[ $parts = *push* ]]; then
	make_messages
	message=$(answer "SELECT message FROM messages WHERE n = 1")
	json_array=$(answer "SELECT jsonb_agg(message ORDER BY n) FROM messages")
	script single '\set n random(1, :width)' "SELECT queen.push('wide', :message, :n::text);"
	script batch '\set n random(1, :width)' "SELECT count(*) FROM queen.push_batch('wide', :messages, :n::text);"
	for ((n = 0; n < reps; n++)); do on narrow execute "SELECT queen.subscribe('wide', 'g$n')"; done

	echo
	head_row push unit "$width partitions" one 'times as costly' range bar ''
	for kind in single batch; do
		for side in wide narrow; do on $side restart_server; done
		pushes "$kind, after a restart" $kind 5 yes
	done
	on wide push_to "$by_push" 1 "$width" >/dev/null
	for kind in single batch; do pushes "$kind, warm" $kind "$reps" no; done
fi
printf '\nWith one message each, the partitions take %s MB of disk, and each group at latest %s MB more.\n' "$disk" "$group_disk"
