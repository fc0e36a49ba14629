#!/usr/bin/env bash
# wide.sh: the calls that visit every partition of a queue, by the number of partitions, WIDTHS ("50000 500000"), with one message each.
#
# Each call has a session of its own. Its processor time and the private memory that it needs at most are read from /proc.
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

head_row call partitions 'processor time, s' 'per partition, µs' 'memory, MB'
for width in ${WIDTHS:-50000 500000}; do
	psql -qX -d postgres -c 'CREATE DATABASE wide'
	export PGDATABASE=wide
	answer 'CREATE EXTENSION queen'
	for ((from = 1; from <= width; from += 10000)); do
		answer "SELECT count(queen.push('wide', '1', 'p' || n)) FROM generate_series($from, least($from + 9999, $width)) n" >/dev/null
	done
	answer "SELECT queen.subscribe('wide', 'seeks')" >/dev/null
	visit 'subscribe at latest' "queen.subscribe('wide', 'latest', 'latest')"
	visit 'seek_to_end, a new group' "queen.seek_to_end('wide', 'seeks')"
	visit 'seek to offset 0' "queen.seek('wide', 'seeks', 0)"
	visit 'seek_to_end from there' "queen.seek_to_end('wide', 'seeks')"
	visit 'first pop, finds nothing' "(SELECT count(*) FROM queen.pop('wide', 'latest'))"
	psql -qX -d postgres -c 'DROP DATABASE wide'
done
