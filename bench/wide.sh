#!/usr/bin/env bash
# wide.sh: a queue of very many partitions with one message each: what they cost, the calls that visit all, and a restart.
#
#   WIDTHS="50000 500000"   how many;   PARTS="seek restart": what is measured besides creating them, subscribing and a first pop
#   the largest, once: BENCHES=wide WIDTHS=5000000 PARTS=restart make bench
#
# Each call has a session of its own. Its processor time and the private memory that it needs at most are read from /proc.
# After a restart, a client connects and pops until it has a message; the system's file cache stays warm. The group's only message
# is in the middle partition, and was pushed either last or before half of all others.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

# visit WHAT CALL: a row. The memory is read in the call's own statement, which still holds it.
visit() {
	local cpu="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::numeric"
	psql -qXAt -v ON_ERROR_STOP=1 <<SQL
SELECT $cpu AS before \gset
SELECT $2, substring(pg_read_file('/proc/self/status') FROM 'RssAnon:\s*(\d+)') AS kb \gset
SELECT format('| %s | $width | %s | %s | %s |', \$\$$1\$\$, round(ns / 1e9, 2), round(ns / 1e3 / $width, 1), :kb / 1024) FROM (SELECT $cpu - :before) s (ns);
SQL
}

milliseconds() { date +%s%3N; }

# first_delivery GROUP: restarts the server; prints the milliseconds from then until a pop has returned a message
first_delivery() {
	local began taken=0
	restart_server
	began=$(milliseconds)
	until [ "$taken" = 1 ]; do
		[ $(($(milliseconds) - began)) -lt 300000 ] || die "no delivery to group $1"
		taken=$(PGOPTIONS='-c synchronous_commit=off' answer "SELECT count(*) FROM queen.pop('wide', '$1', auto_ack => true, wait => '10 s')") || exit
	done
	echo $(($(milliseconds) - began))
}

parts=${PARTS:-seek restart}
head_row call partitions 'processor time, s' 'per partition, µs' 'memory, MB'
for width in ${WIDTHS:-50000 500000}; do
	use_database wide
	began=$(milliseconds)
	make_partitions wide "$width"
	creation=$(quotient $(($(milliseconds) - began)) 1000 1) disk=$(queen_megabytes) recent=– old=– all=–
	visit 'subscribe at latest' "queen.subscribe('wide', 'latest', 'latest')"
	group_disk=$(($(queen_megabytes) - disk))
	if [[ $parts = *seek* ]]; then
		execute "SELECT queen.subscribe('wide', 'seeks')"
		visit 'seek_to_end, a new group' "queen.seek_to_end('wide', 'seeks')"
		visit 'seek to offset 0' "queen.seek('wide', 'seeks', 0)"
		visit 'seek_to_end from there' "queen.seek_to_end('wide', 'seeks')"
	fi
	visit 'first pop, finds nothing' "(SELECT count(*) FROM queen.pop('wide', 'latest'))"
	execute "SELECT queen.subscribe('wide', 'earliest')"
	if [[ $parts = *restart* ]]; then
		execute "SELECT queen.seek('wide', 'latest', 0, partition => '$(((width + 1) / 2))')"
		old=$(first_delivery latest)
		execute "SELECT queen.push('wide', '2', '$(((width + 1) / 2))')"
		recent=$(first_delivery latest)
		all=$(first_delivery earliest)
	fi
	row "$width" "$creation" "$disk" "$group_disk" "$(answer "SELECT bytes >> 20 FROM queen.pg_stat_queen_hotlist_pool")" "$recent" "$old" "$all" >>"$dir/costs"
	dropdb --force wide
done
echo
head_row partitions 'created in, s' 'disk, MB' 'more for a group, MB' 'hot-list (fixed), MB' \
	'first delivery after a restart, ms: a recent message' 'an old one' 'all partitions have one'
cat "$dir/costs"
