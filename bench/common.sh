# common.sh: what the benchmarks share; to be sourced by a script that "make bench" runs, on a server of its own.
#
# Settings for all of them: REPS (3) interleaved pairs, SECONDS_EACH (5) a run, SYNC ("on off": which synchronous_commit).
# Sets dir, a directory that is gone afterwards: scripts are dir/NAME.sql, samples dir/NAME.sample.
#
# Processor time of the server is that of the postmaster, of its living children, and of those that it has waited for
# (utime, stime, cutime, cstime of /proc/PID/stat): all that the server did in the time of a run, checkpointer and
# autovacuum too. The kernel keeps it exactly and shows it in steps of 10 ms a process, a per cent or so of a run.
# shellcheck shell=bash disable=SC2034
set -euo pipefail

each=${SECONDS_EACH:-5} reps=${REPS:-3} syncs=${SYNC:-on off}
dir=$(mktemp -d)
clean_up() { jobs -pr | xargs -r kill 2>/dev/null || true; rm -rf "$dir"; }
trap clean_up EXIT

die() { printf '%s: %s\n' "${0##*/}" "$*" >&2; exit 1; }
[ -n "${QUEEN_SERVER_PID:-}" ] || die "no server of its own: run it by \"make bench\""
QUEEN_SERVER_PID=$(head -n 1 "$QUEEN_SERVER_DATA/postmaster.pid") # an earlier benchmark may have restarted it

# answer SQL: the one value
answer() { psql -qXAt -v ON_ERROR_STOP=1 -c "$1"; }

# execute SQL…: each in a transaction of its own, without output
execute() { psql -qXAt -v ON_ERROR_STOP=1 "${@/#/--command=}" >/dev/null; }

# use_database NAME: a new one, with the extension
use_database() {
	createdb "$1"
	export PGDATABASE=$1
	execute 'CREATE EXTENSION queen'
}

top=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
as_user=$top/tools/as_user.sh

# as_server PROGRAM ARGUMENT…: one of the server's programs, as the server's user
as_server() { (cd / && "$as_user" "$(command -v "$1")" "${@:2}" -D "$QUEEN_SERVER_DATA"); }

# restart_server: with SHUTDOWN=immediate, as after a crash
restart_server() {
	as_server pg_ctl -l "$QUEEN_SERVER_LOG" -m "${SHUTDOWN:-fast}" -w -t 600 restart >/dev/null || die "no restart"
	QUEEN_SERVER_PID=$(head -n 1 "$QUEEN_SERVER_DATA/postmaster.pid")
}

# use_stock_server: from here on, a new server with the settings of initdb and the one line that preloads queen
use_stock_server() {
	export PGHOST=$dir/stock PGDATABASE=postgres QUEEN_SERVER_DATA=$dir/stock/data QUEEN_SERVER_LOG=$dir/stock/log
	chmod 755 "$dir"
	install -d -o "$("$as_user" --name)" "$PGHOST"
	as_server initdb -U postgres --auth=trust --no-locale --encoding=UTF8 --no-sync >/dev/null
	echo "shared_preload_libraries = 'queen'" >>"$QUEEN_SERVER_DATA/postgresql.conf"
	trap 'as_server pg_ctl -m immediate stop >/dev/null; clean_up' EXIT
	as_server pg_ctl -l "$QUEEN_SERVER_LOG" -o "-k $PGHOST -h ''" -w start >/dev/null
	QUEEN_SERVER_PID=$(head -n 1 "$QUEEN_SERVER_DATA/postmaster.pid")
}

control_version() { sed -n "s/^default_version *= *'\(.*\)'.*/\1/p" "$1"; }

# install_peers: pgmq, if PGMQ names its folder, into this private copy of the server. Sets peers to the versions of PgQ and pgmq.
install_peers() {
	local extensions version
	extensions=$(pg_config --sharedir)/extension
	[ -f "$extensions/pgq.control" ] || die "PgQ is not installed; Debian's package is postgresql-$PG_MAJOR-pgq3"
	peers="PgQ $(control_version "$extensions/pgq.control")"
	[ -n "${PGMQ:-}" ] || return 0
	[ -f "$PGMQ/pgmq.control" ] || PGMQ+=/pgmq-extension
	[ -f "$PGMQ/pgmq.control" ] || die "no pgmq.control in $PGMQ"
	version=$(control_version "$PGMQ/pgmq.control")
	rm -f "$extensions"/pgmq.control "$extensions"/pgmq--*.sql
	install -m 644 "$PGMQ/pgmq.control" "$extensions/"
	install -m 644 "$PGMQ/sql/pgmq.sql" "$extensions/pgmq--$version.sql"
	peers+=", pgmq $version"
}
need_pgmq() { [ -n "${PGMQ:-}" ] || die "where are pgmq's sources? PGMQ=dir make bench"; }

# use_release COMMIT: sets RELEASE_TREE to a checkout of it, which is kept in build/, and RELEASE_BIN to the programs of a server that
# has it installed. Set the first, or both, to absolute paths in order to use a build that exists.
use_release() {
	local commit
	if [ -z "${RELEASE_TREE:-}" ]; then
		commit=$(git -C "$top" rev-parse -q --verify "$1^{commit}") || die "commit $1 is not in this checkout"
		RELEASE_TREE=$top/build/bench-release/$commit
		if [ ! -d "$RELEASE_TREE" ]; then
			mkdir -p "$RELEASE_TREE.new"
			git -C "$top" archive "$commit" | tar -x -C "$RELEASE_TREE.new"
			mv "$RELEASE_TREE.new" "$RELEASE_TREE"
		fi
	fi
	[ -f "$RELEASE_TREE/queen.control" ] || die "RELEASE_TREE is no checkout of queen: $RELEASE_TREE"
	chmod 755 "$dir"
	RELEASE_BIN=${RELEASE_BIN:-$("$RELEASE_TREE/tools/tree.sh" "$dir/release")}
	[ -x "$RELEASE_BIN/postgres" ] || die "RELEASE_BIN has no postgres: $RELEASE_BIN"
}

# build_client: sets client to the program of bench/client
build_client() {
	make -s -C "$top/bench/client"
	client=$top/build/bench-client
}

queen_megabytes() { answer "SELECT sum(pg_total_relation_size(oid))::bigint >> 20 FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r'"; }

# ---- input: 100 messages of some 200 bytes, no two alike ----

make_messages() {
	psql -qX -v ON_ERROR_STOP=1 <<'SQL'
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS messages (n int, message jsonb);
INSERT INTO messages SELECT n, jsonb_build_object('order', 1000000 + n, 'customer', md5(n::text), 'state', 'paid',
	'amount', n * 7.25, 'note', 'as an application would push it', 'token', md5((n * 31)::text))
	FROM generate_series(1, 100) n WHERE NOT EXISTS (SELECT FROM messages);
SQL
}

# make_partitions QUEUE COUNT: named 1 to COUNT, with one tiny message each
make_partitions() {
	execute "DO \$\$ BEGIN FOR low IN 1..$2 BY 10000 LOOP
		PERFORM queen.push('$1', '1', n::text) FROM generate_series(low, least(low + 9999, $2)) n;
		COMMIT;
	END LOOP; END \$\$"
}

# What pushes are compared with: the shape of queen.log_segments, and its key.
bare_table="CREATE TABLE bare (partition_id bigint, base_offset bigint, end_offset bigint, created_at timestamptz, blob bytea,
	PRIMARY KEY (partition_id, base_offset));
ALTER TABLE bare ALTER COLUMN blob SET STORAGE EXTERNAL;
CREATE SEQUENCE bare_offset CACHE 100"

# ---- runs ----

script() { printf '%s\n' "${@:2}" >"$dir/$1.sql"; } # script NAME LINE…

wal_position() { answer "SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn"; }

# server_cpu: microseconds. A child that ends while we look would be counted twice or not at all: then look again.
server_cpu() {
	local stat=/proc/$QUEEN_SERVER_PID/stat us
	until us=$({ cat "$stat" /proc/[0-9]*/stat "$stat" 2>/dev/null || true; } |
		awk -v server="$QUEEN_SERVER_PID" -v ticks="$(getconf CLK_TCK)" '
			{ id = $1; sub(/^.*\) /, "") } # a name may hold blanks
			id == server && ++seen == 1 { ended = $14 + $15; sum += $12 + $13 + ended; next }
			id == server { moved = ended != $14 + $15; next }
			$2 == server { sum += $12 + $13 }
			END { printf "%.0f\n", sum * 1e6 / ticks; exit moved }'); do :; done
	printf '%s\n' "$us"
}

# server_ns: nanoseconds that the server's processes have run, and, of those that have ended, what server_cpu counts. Its steps of 10 ms a process would
# hide what a hundred that sleep do.
server_ns() {
	local pid
	for pid in "$QUEEN_SERVER_PID" $(cat /proc/[0-9]*/stat 2>/dev/null | awk -v server="$QUEEN_SERVER_PID" '{ id = $1; sub(/^.*\) /, "") } $2 == server { print id }'); do
		cat "/proc/$pid/schedstat" 2>/dev/null || true
	done | awk -v ended="$(awk -v ticks="$(getconf CLK_TCK)" '{ sub(/^.*\) /, ""); print ($14 + $15) * 1e9 / ticks }' "/proc/$QUEEN_SERVER_PID/stat")" \
		'{ sum += $1 } END { printf "%.0f\n", sum + ended }'
}

# server_load SECONDS: per cent of a core in that time
server_load() {
	local before
	before=$(server_ns)
	sleep "$1"
	awk -v ns="$(($(server_ns) - before))" -v s="$1" 'BEGIN { printf "%.2f %%\n", ns / s / 1e7 }'
}

# run SCRIPT CLIENTS SYNC OPTION…: pgbench; what it reports is then in dir/report
run() {
	local script=$1 clients=$2 sync=$3
	shift 3
	PGOPTIONS="-c synchronous_commit=$sync" pgbench -n -M prepared -c "$clients" -j 2 -f "$dir/$script.sql" "$@" \
		>"$dir/report" 2>"$dir/errors" || { cat "$dir/errors" >&2; die "pgbench of $script failed"; }
}

# reported NAME: a figure of that report
reported() { sed -n "s/^$1 *[=:] *\([0-9.]*\).*/\1/p" "$dir/report"; }

# measure SCRIPT CLIENTS SYNC OPTION…: a run of $each seconds. Sets rate (scripts a second), scripts (how many), seconds,
# wal (bytes), server_us and client_us (processor time of the server and of pgbench).
measure() { measure_run "$@" -T "$each"; }
measure_run() {
	local wal_before cpu_before TIMEFORMAT='%U %S'
	wal_before=$(wal_position) cpu_before=$(server_cpu)
	{ time run "$@" 2>&3; } 3>&2 2>"$dir/time"
	server_us=$(($(server_cpu) - cpu_before)) wal=$(($(wal_position) - wal_before))
	client_us=$(awk '{ printf "%.0f", ($1 + $2) * 1e6 }' "$dir/time")
	rate=$(reported tps) scripts=$(reported "number of transactions actually processed")
	seconds=$(quotient "$scripts" "$rate")
}

# ---- samples and figures ----

quotient() { awk -v a="$1" -v b="$2" -v digits="${3:-6}" 'BEGIN { if (b > 0) printf "%.*f\n", digits, a / b; else print "–" }'; }

forget() { rm -f "$dir"/*.sample; }
note() { printf '%s\n' "$2" >>"$dir/$1.sample"; } # note NAME VALUE
sorted() { sort -g "$dir/$1.sample"; }
last() { tail -n 1 "$dir/$1.sample"; }
median() { sorted "$1" | awk -v digits="${2:-0}" '{ v[NR] = $1 } END { printf "%.*f\n", digits, v[int((NR + 1) / 2)] }'; } # median NAME [DIGITS]
range() { sorted "$1" | awk 'NR == 1 { least = $1 } END { printf "%s – %s\n", least, $1 }'; }
row() { printf '|' && printf ' %s |' "$@" && echo; } # of a Markdown table
head_row() { row "$@" && row "${@//*/---}" | tr -d ' '; }

# compared FIRST SECOND: four cells: the medians of two interleaved samples, then the median and the range of their ratios
compared() {
	paste "$dir/$1.sample" "$dir/$2.sample" | awk '{ printf "%.2f\n", $1 / $2 }' >"$dir/compared.sample"
	echo "$(median "$1") | $(median "$2") | $(median compared 2) | $(range compared)"
}

# at_least BAR: a cell with the bar, and whether the last comparison has met it
at_least() { awk -v bar="$1" -v ratio="$(median compared 2)" 'BEGIN { print "≥ " bar ": " (ratio >= bar ? "met" : "**missed**") }'; }

# percentiles PERCENT…: reads microseconds, one a line; prints milliseconds
percentiles() {
	sort -n | awk -v wanted="$*" '{ v[NR] = $1 } END {
		n = split(wanted, p)
		for (i = 1; i <= n; i++) printf "%s%s", NR ? sprintf("%.2f", v[int(NR * p[i] / 100) + 1] / 1000) : "–", i < n ? " " : "\n" }'
}
