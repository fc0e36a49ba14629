#!/usr/bin/env bash
# assert_server.sh: prints the pg_config of a PostgreSQL with assertions, and builds that server first if it is not there.
#
# The sources are those of Debian sid: the server, and the extensions that the tests use beside queen. The server also tells
# valgrind about its memory contexts, which costs next to nothing without valgrind, so one build serves both purposes.
#
#   ASSERT_MAJOR=18   which version
#   QUEEN_CACHE=DIR   where it is kept: /var/cache/queen for root, else ~/.cache/queen. Delete it to build a newer one.
. "$(dirname "$0")/env.sh"

major=${ASSERT_MAJOR:-18}
options=(--enable-cassert --enable-debug --enable-tap-tests --without-icu --without-readline --with-lz4
	CFLAGS=-O1 CPPFLAGS=-DUSE_VALGRIND)
extensions=(postgresql-plproxy pg-repack pg-cron)

prefix=$CACHE/assert-$major
recipe="${options[*]} ${extensions[*]}"
mkdir -p "$CACHE"
exec 9>"$prefix.lock"
flock 9

# sources COMMAND…: apt-get with lists of its own, so that the machine's stay as they are and root is not needed
sources() {
	apt-get -q -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists" \
		-o Dir::Cache="$work/cache" -o APT::Sandbox::User="$(id -un)" "$@"
}

# enter PACKAGE: into its upstream sources. Debian's patches only move files to where Debian wants them.
enter() {
	mkdir -p "$work/$1/source"
	cd "$work/$1"
	sources source --download-only "$1"
	tar -xf ./*.orig.tar.*[z2] -C source --strip-components=1
	cd source
}

build() {
	local extension make=(env -u MAKEFLAGS -u MFLAGS -u MAKELEVEL make -s -j"$JOBS")
	mkdir -p "$work"/{lists,cache/archives}/partial
	say "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $DEBIAN_MIRROR sid main" >"$work/sources.list"
	sources update

	enter "postgresql-$major"
	env -u CXX ./configure --prefix="$prefix" "${options[@]}"
	"${make[@]}" world-bin
	"${make[@]}" install-world-bin
	mkdir -p "$prefix/share/valgrind"
	cp src/tools/valgrind.supp "$prefix/share/valgrind/"

	for extension in "${extensions[@]}"; do
		enter "$extension"
		PATH=$prefix/bin:$PATH "${make[@]}" PG_CONFIG="$prefix/bin/pg_config"
		PATH=$prefix/bin:$PATH "${make[@]}" PG_CONFIG="$prefix/bin/pg_config" install
	done
	say "$recipe" >"$prefix/recipe"
}

if [ "$(cat "$prefix/recipe" 2>/dev/null)" != "$recipe" ]; then
	"$TOP/tools/need.sh" server-sources >&2
	say "assert_server.sh: building PostgreSQL $major with assertions in $prefix, which takes some minutes" >&2
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	rm -rf "$prefix"
	set +e
	(set -e; build) >"$prefix.log" 2>&1 </dev/null
	rc=$?
	set -e
	[ "$rc" = 0 ] || { tail -n 30 "$prefix.log" >&2; die "failed; the whole output is in $prefix.log"; }
fi
say "$prefix/bin/pg_config"
