# beside.sh: parts (tools/parts.sh) that run in the background; to be sourced. Sets scratch, a directory that is gone afterwards.
# shellcheck shell=bash

scratch=$(mktemp -d)
declare -A running=()
finish() {
	for pid in "${running[@]}"; do kill -- "-$pid" 2>/dev/null || true; done
	rm -rf "$scratch"
}
trap finish EXIT

# beside NAME COMMAND…: tests spend much of their time waiting, and no test depends on speed, so parts can share the cores
beside() {
	local name=$1
	shift
	set -m # a process group of its own, to be stopped as one
	(
		start=$SECONDS rc=0
		"$@" >"$scratch/$name.log" 2>&1 </dev/null || rc=$?
		echo "$rc $((SECONDS - start))" >"$scratch/$name.end"
	) &
	running[$name]=$!
	set +m
}
replay() {
	cat "$scratch/$1.log"
	return "$2"
}
# join NAME TITLE: waits for it, and reports it as a part
join() {
	local rc seconds
	wait "${running[$1]}"
	unset "running[$1]"
	read -r rc seconds <"$scratch/$1.end"
	PART_SECONDS=$seconds part "$2" replay "$1" "$rc"
}
