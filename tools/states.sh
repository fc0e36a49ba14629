#!/usr/bin/env bash
# states.sh [STATE…]: "make demo" and "make check" on half-equipped machines, each a fresh Debian 12 (tools/fresh.sh).
# Tries all states of test/package/state.sh if none is named; --list prints them. The output is that of tools/parts.sh.
#
#   CHECK="SUITES=build"   what "make check" runs there (SUITES="build regress" TESTS=push by default)
#   READY=DIR              a system that has everything, as tools/fresh.sh --keep "tools/need.sh test" leaves it; else one is made
. "$(dirname "$0")/env.sh"
unset PG_MAJOR PG_CONFIG # this machine's
cd "$TOP"
. tools/parts.sh

list() { sed -n 's/^\t\([a-z-]*\)) # \(.*\)/\1: \2/p' test/package/state.sh; }
[ "${1:-}" != --list ] || { list && exit; }
# shellcheck disable=SC2046 # a list
[ $# -gt 0 ] || set -- $(list | cut -d: -f1)
for state; do list | grep "^$state:" >/dev/null || die "no such state: $state; tools/states.sh --list prints them"; done
tools/fresh.sh --possible

ready=${READY:-} check=${CHECK:-"SUITES='build regress' TESTS=push"}
trap '[ -n "${READY:-}" ] || [ -z "$ready" ] || rm -rf --one-file-system "$ready"' EXIT
trap 'exit 130' INT TERM

for state; do
	# Most states start from a system that has everything and take something away, which saves minutes.
	base=''
	if [[ ! $state =~ ^(nothing|cluster|outdated|ask-password)$ ]]; then
		if [ -z "$ready" ]; then
			said=$(tools/fresh.sh --objects --keep "tools/need.sh test && SUITES=build make check" 2>&1) && rc=0 || rc=$?
			ready=$(sed -n 's/^kept: //p' <<<"$said")
			[ "$rc" = 0 ] || die "$said"
		fi
		base=--base=$ready
	fi
	part "$state" counted tools/fresh.sh --objects ${base:+"$base"} "test/package/state.sh $state ${check@Q}"
done
parts_report
