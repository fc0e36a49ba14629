#!/usr/bin/env bash
# unsteady.sh COMMAND…: runs it as a slow and unsteady machine would, to show that no test depends on speed.
#
# Busy loops take the cores, and at random moments the servers that COMMAND has started are stopped for a second: all
# processes of a server, or a random half of them. No other server is touched.
#
#   BUSY=2      how many busy loops          STALL=1   seconds of each stop
#   EVERY=10    mean seconds between stops   SEED=1    what the moments are drawn from
. "$(dirname "$0")/env.sh"
[ $# -gt 0 ] || die "usage: tools/unsteady.sh COMMAND…"

# A server is ours if its data directory is below this one.
dir=$(mktemp -d "$TMPDIR/u.XXXX")
chmod 1777 "$dir"
export TMPDIR=$dir QUEEN_TMPDIR=$dir

our_processes() { find /proc/[0-9]*/cwd -maxdepth 0 -lname "$dir/*" -printf '%h\n' 2>/dev/null || true; }

stall() {
	local stopped=() process all name
	trap 'kill -CONT "${stopped[@]}" 2>/dev/null; exit' TERM
	set +e
	RANDOM=${SEED:-1}
	while [ -d "$dir" ]; do
		printf -v pause '%d.%d' $((RANDOM % (2 * ${EVERY:-10}))) $((RANDOM % 10))
		sleep "$pause" &
		wait $!
		all=$((RANDOM % 2)) stopped=()
		for process in $(our_processes); do
			# a process that a test has stopped must stay so
			read -r _ name state _ 2>/dev/null <"$process/stat" || continue
			[[ $name == '(postgres)' && $state != T ]] && ((all || RANDOM % 2)) && stopped+=("${process#/proc/}")
		done
		[ ${#stopped[@]} -gt 0 ] || continue
		kill -STOP "${stopped[@]}" 2>/dev/null
		sleep "${STALL:-1}"
		kill -CONT "${stopped[@]}" 2>/dev/null
		say >>"$dir/stops"
	done
}

helpers=()
finish() {
	kill "${helpers[@]}" 2>/dev/null || true
	wait || true
	say "unsteady.sh: $(wc -l <"$dir/stops") stops of ${STALL:-1} s, ${BUSY:-2} busy loops" >&2
	[ -n "${KEEP:-}" ] || rm -rf "$dir"
}
: >"$dir/stops"
trap finish EXIT
trap 'exit 130' INT TERM
stall &
helpers+=($!)
for ((i = 0; i < ${BUSY:-2}; i++)); do
	while [ -d "$dir" ]; do :; done &
	helpers+=($!)
done

"$@"
