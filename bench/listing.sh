#!/usr/bin/env bash
# listing.sh: the peak memory of the commands that list, with LARGE (200) messages of 2 MB. Fails if one needs 100 MB.
#
# In the queues "mixed" and "log", they follow SMALL (5000) tiny ones, so that the pages have grown when they come.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

large=${LARGE:-200} small=${SMALL:-5000} bar=100 missed=
export PGOPTIONS='-c client_min_messages=error -c synchronous_commit=off'
use_database listing

# fill FUNCTION QUEUE SMALL
fill() {
	execute "SELECT count(queen.$1('$2', to_jsonb(n))) FROM generate_series(1, $3) n" \
		"DO \$\$ BEGIN FOR n IN 1..$large LOOP PERFORM queen.$1('$2', to_jsonb('big ' || repeat(md5(n::text), 65536))); COMMIT; END LOOP; END \$\$"
}

# listed LINES ARGUMENT…: runs queen until it has printed so many lines
listed() {
	local result
	result=$(/usr/bin/python3 -c 'import resource, subprocess, sys, time
start = time.monotonic()
with subprocess.Popen(["queen", *sys.argv[2:]], stdout=subprocess.PIPE) as child:
    assert all(child.stdout.readline() for _ in range(int(sys.argv[1]))), "rows are missing"
print(f"{time.monotonic() - start:.1f}", resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss >> 10)' "$@")
	row "queen ${*:2}" "$1" "${result% *}" "${result#* }" "< $bar"
	[ "${result#* }" -lt "$bar" ] || missed=yes
}

fill enqueue large 0
fill enqueue mixed "$small"
fill push log "$small"
head_row command lines seconds 'peak, MB' bar
listed "$large" ls large
listed $((small + large)) ls mixed
listed $((large + 1)) search big mixed --format csv
listed $((small + large)) ls log --oldest-first
listed "$large" tail large -n "$large"
listed "$large" tail log -n "$large"
execute "DO \$\$ BEGIN LOOP PERFORM queen.fail(message_id, receipt) FROM queen.dequeue('mixed', 20); EXIT WHEN NOT FOUND; COMMIT; END LOOP; END \$\$"
listed $((small + large)) dead mixed --list
PGDATABASE=postgres dropdb --force listing
[ -z "$missed" ] || die "a command needed $bar MB or more"
