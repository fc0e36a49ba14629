#!/usr/bin/env bash
# run.sh PART: what the releases have stored still opens. Runs inside tools/with_program.sh and tools/with_server.sh.
#
#   exports   their exports import whole
#   jobs      today's libraries run the jobs of their frameworks, and finish those that they left waiting
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"
. "$TOP/test/compatibility/waiting.sh"

part=${1:-}
[[ $part =~ ^(exports|jobs)$ ]] || die "usage: test/compatibility/run.sh exports|jobs"
[[ -n ${QUEEN_SERVER_PID:-} && -n ${QUEEN_PROGRAM:-} ]] || die "run it inside tools/with_program.sh and tools/with_server.sh"
tree=$TOP
declare -A lacks=()

# check SUBJECT TITLE COMMAND…: skipped if the subject lacks something
check() {
	local findings=
	[ -z "${lacks[$1]:-}" ] || { say "ok compatibility: $2 # SKIP not available: ${lacks[$1]}" && return; }
	"${@:3}" >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	wait $! || findings=$(tail -n 60 "$scratch/log" && say "it has failed")
	verdict "compatibility: $2" "$findings"
}

are_frozen() { diff <(sort SHA256SUMS) <(sha256sum -- */* | sort); }

imports_whole() {
	new_database
	for file in "$version"/*.ndjson; do python "$here/reimport.py" "$file"; done
	for queue in mail orders; do queen import "$version/$queue.ndjson"; done
}

runs_jobs() {
	job_facts "$1" "$version" >"$scratch/facts"
	diff "$version/$1_jobs.txt" <(sort -u "$scratch/facts")
}

check_exports() { check program "exports of $version import whole" imports_whole; }

check_jobs() {
	for name in celery django rails; do check "$name" "$name runs the jobs of $version" runs_jobs "$name"; done
	[ "$version" != 1.2 ] || return 0 # it has no steps
	if ! unpack_release "$version" "$scratch/$version" clients; then
		[ -z "${CI:-}" ] || die "git's history lacks release $version"
		say "ok compatibility: the waiting jobs of $version # SKIP not available: the commit of release $version"
		return
	fi
	"$TOP/tools/old_release.sh" "$version" >/dev/null
	for name in python django node rails sql; do
		check "$name" "after the update, $name finishes the jobs that $version left waiting" finishes_waiting "$name"
	done
	restart_on today
}

if [ "$part" = jobs ]; then
	command -v micromamba >/dev/null || lacks[django]=micromamba
	if command -v npm >/dev/null; then "$TOP/tools/need_npm.sh"; else lacks[node]=npm; fi
fi

cd "$here/released"
check records "the records are frozen" are_frozen
for version in */; do
	version=${version%/}
	"check_$part"
done
exit "$failed"
