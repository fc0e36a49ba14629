#!/usr/bin/env bash
# run.sh PART: holds this checkout to what the releases offered. Runs inside tools/with_program.sh and tools/with_server.sh.
#
#   program         commands, options, exit statuses, output, metrics, addresses and exports
#   libraries       public names, the frameworks' stored jobs, waiting jobs, and the main tests of the released libraries
#   libraries-all   the same, with all their tests that need only one server
#   waiting         only the jobs that the released libraries have left waiting
. "$(dirname "$0")/../../tools/env.sh"
. "$TOP/test/compatibility/common.sh"
. "$TOP/test/compatibility/released_tests.sh"
. "$TOP/test/compatibility/flows.sh"
. "$TOP/test/compatibility/waiting.sh"

part=${1:-}
[[ $part =~ ^(program|libraries|libraries-all|waiting)$ ]] || die "usage: test/compatibility/run.sh program|libraries|libraries-all|waiting"
[[ -n ${QUEEN_SERVER_PID:-} && -n ${QUEEN_PROGRAM:-} ]] || die "run it inside tools/with_program.sh and tools/with_server.sh"
tree=$TOP node_package=$TOP/build/node
declare -A lacks=()

# check SUBJECT TITLE COMMAND…: skipped if the subject lacks something
check() {
	local findings=
	[ -z "${lacks[$1]:-}" ] || { say "ok compatibility: $2 # SKIP not available: ${lacks[$1]}" && return; }
	"${@:3}" >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	wait $! || findings=$(tail -n 60 "$scratch/log" && say "it has failed")
	verdict "compatibility: $2" "$findings"
}

# holds RECORD COMMAND…: the command prints all recorded facts. Requirements may go, but a recorded name gains none.
holds() {
	"${@:2}" >"$scratch/facts"
	awk 'NR == FNR { recorded[$0]; next }
		{ found[$0] }
		$2 == "requires" && $1 in recorded && !($0 in recorded) { print "new: " $0; failed = 1 }
		END {
			for (fact in recorded)
				if (!(fact in found) && fact !~ /^[^ ]+ requires /) { print "no longer true: " fact; failed = 1 }
			exit failed
		}' "$version/$1.txt" "$scratch/facts" | sort
}

are_frozen() { diff <(sort SHA256SUMS) <(sha256sum -- */* | sort); }

imports_whole() {
	new_database
	for file in "$version"/*.ndjson; do python "$here/program/reimport.py" "$file"; done
	for queue in mail orders; do queen import "$version/$queue.ndjson"; done
}

check_program() {
	check program "the program has the commands, options, output, metrics and addresses of $version" holds program program_facts
	check program "the program serves a database that still has $version" holds program program_facts "$version"
	check proxy "on a proxy, the program has the output and addresses of $version" holds proxy proxy_facts
	check program "exports of $version import whole" imports_whole
}

unpack_libraries() {
	[ ! -d "$scratch/$version/clients" ] || return 0
	! unpack_release "$version" "$scratch/$version" clients || return 0
	[ -z "${CI:-}" ] || die "git's history lacks release $version"
	say "ok compatibility: the libraries of $version # SKIP not available: the commit of release $version"
	return 1
}

check_waiting() {
	local clients=$scratch/$version/clients
	[ "$version" != 1.2 ] || return 0 # it has no steps
	unpack_libraries || return 0
	[ -n "${lacks[node]:-}" ] || [ -d "$clients/node/dist" ] || compile_node "$clients/node"
	for name in python django node rails sql; do
		check "$name" "$name finishes the jobs that $version left waiting: before the update, after it, and with the new defaults" \
			finishes_waiting "$name" "$clients"
	done
}

check_libraries() {
	for name in python django node ruby; do
		check "$name" "$name has the names, arguments and defaults of $version" holds "${name}_names" name_facts "$name"
	done
	for name in celery django rails; do
		check "$name" "$name runs the jobs of $version after the update" holds "${name}_jobs" job_facts "$name" "$version" 'ALTER EXTENSION queen UPDATE'
	done
	unpack_libraries || return 0
	for name in python celery django node ruby; do
		check "$name" "$name of $version passes its tests on this server" released_tests "$name" "$scratch/$version/clients"
	done
	for name in python celery django node rails; do
		check "$name" "$name of $version runs the jobs of a flow, and leaves one that waits" works_in_flow "$name" "$scratch/$version/clients"
	done
	check_waiting
}

if [ "$part" = program ]; then
	[ -e "$(pg --sharedir)/extension/plproxy.control" ] || lacks[proxy]=PL/Proxy
else
	command -v micromamba >/dev/null || lacks[django]=micromamba
	if command -v npm >/dev/null; then "$TOP/tools/need_npm.sh"; else lacks[node]=npm; fi
fi

cd "$here/released"
check records "the records are frozen" are_frozen
for version in */; do
	version=${version%/}
	"check_${part%-all}"
done
exit "$failed"
