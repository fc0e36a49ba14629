#!/usr/bin/env bash
# versions.sh [--build] [VERSION…]: queen on PostgreSQL 15 to 19, or on the versions named. Warnings are errors.
#
# Runs every suite that depends on the server, or what SUITES and TESTS select, within VERSION_TIMEOUT seconds (7200) a version.
# Each version gets a fresh Debian (tools/fresh.sh). No Debian has 16: it comes from conda-forge, and runs in a copy of the checkout.
# Each leaves the dump of test 021_dump in QUEEN_DUMPS, a directory below build, and the newer ones restore it.
#
# --build only compiles and links both libraries, on this machine, for 16 to 19 by default. It needs no root and no server of
# these versions, just their headers. They are kept in QUEEN_CACHE/headers-VERSION; delete that to get newer ones.
#
# The output is that of tools/parts.sh.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh

declare -A source_of=([15]=bookworm [16]=conda-forge [17]=trixie [18]=sid [19]=experimental) conda_version=([16]=16.14)
build='' versions=(15 16 17 18 19)
if [ "${1:-}" = --build ]; then build=1 versions=(16 17 18 19) && shift; fi
[ $# = 0 ] || versions=("$@")
for v in "${versions[@]}"; do [ -n "${source_of[$v]:-}" ] || die "no such version: $v"; done

export WERROR=1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
chmod 755 "$work"
copy_checkout "$work/queen"

# fetch WHAT COMMAND…: says SKIPPED if it fails
fetch() {
	"${@:2}" >"$work/log" 2>&1 </dev/null || { say "SKIPPED, not available: $1 ($(tail -n 1 "$work/log"))" && return 77; }
}
conda() { micromamba create -y -q -p "$work/$1" --override-channels -c conda-forge {postgresql,libpq}="${conda_version[$1]}" "${@:2}"; }
debian() { unpack_from "${source_of[$1]}" "$work/$1" '^libpq-dev$' "postgresql-server-dev-$1" libpq-dev && mv "$work/$1/usr/include" "$work/$1"; }

headers() {
	if [ "${source_of[$1]}" = conda-forge ]; then conda "$1" --no-deps; else debian "$1"; fi &&
		mkdir -p "$CACHE" && cp -RL "$work/$1/include" "$CACHE/headers-$1.$$" && mv -T "$CACHE/headers-$1.$$" "$CACHE/headers-$1"
}

# compile VERSION: this machine's PGXS, with that version's headers
compile() {
	local headers=$CACHE/headers-$1 server client core
	[ -d "$headers" ] || fetch "the headers of PostgreSQL $1" headers "$1" || return
	server=$(find "$headers" -path '*/server/postgres.h' -printf %h) client=$(find "$headers" -name libpq-fe.h -printf '%h' -quit)
	# They were configured for a newer libc, which has strlcpy. Where this one has not, port.h must declare it.
	if grep -q '^#define HAVE_DECL_STRLCPY 0' "$(pg --includedir-server)/pg_config.h"; then
		sed -i -E 's/^(#define HAVE_DECL_STRL(CPY|CAT)) 1/\1 0/' "$server/pg_config.h"
	fi
	# src/core sees no header of the server, so the objects of the first version serve all
	mapfile -t core < <(cd "$work/queen" && find . -path './build/obj/core/*.o' -printf '--old-file=%P\n')
	if grep "^#define PG_MAJORVERSION_NUM $1\$" "$server/pg_config.h" >/dev/null &&
		mk -s -C "$work/queen" "${core[@]}" "${unoptimized[@]}" \
			includedir_server="$server" includedir_internal="$server" includedir="$client" queen.so queen_cluster.so; then
		say "ok queen and queen_cluster build for PostgreSQL $(sed -n 's/^#define PG_VERSION "\([^ "]*\).*/\1/p' "$server/pg_config.h")"
		say "1 passed, 0 failed"
	else
		say "not ok queen and queen_cluster build for PostgreSQL $1"
		return 1
	fi
}

check() {
	local limit=${VERSION_TIMEOUT:-7200}
	if [ "${source_of[$1]}" = conda-forge ]; then
		fetch "PostgreSQL $1 of conda-forge" conda "$1" &&
			PG_PRIVATE=1 PG_CONFIG=$work/$1/bin/pg_config QUEEN_DUMPS=$TOP/$QUEEN_DUMPS \
				timeout --kill-after=30 "$limit" "$work/queen/tools/check.sh" --all
	else
		PG_MAJOR=$1 tools/fresh.sh --suite="${source_of[$1]}" --worktree --carry="$QUEEN_DUMPS" --limit="$limit" "tools/check.sh --all"
	fi || return
	[ -n "${TESTS:-}" ] || [[ " ${SUITES:-tap_more} " != *" tap_more "* ]] || [ -d "$QUEEN_DUMPS/$1" ] || { say "not ok PostgreSQL $1 has left no dump" && return 1; }
}

if [ -n "$build" ]; then
	tools/need.sh build
	parts_optional=1 # CI may run where the headers cannot be fetched
	for v in "${versions[@]}"; do part "PostgreSQL $v, build" compile "$v"; done
else
	export WITHOUT="lint python javascript clients_lint site clang tidy model asan tsan fuzz ${WITHOUT:-}"
	if [ -z "${QUEEN_DUMPS:-}" ]; then export QUEEN_DUMPS=build/versions/dumps && rm -rf "$QUEEN_DUMPS"; fi
	mkdir -p build/versions "$QUEEN_DUMPS"
	logged() { check "$1" 2>&1 | tee "build/versions/$1.log"; }
	for v in "${versions[@]}"; do part "PostgreSQL $v on ${source_of[$v]}" logged "$v"; done
fi
parts_report
