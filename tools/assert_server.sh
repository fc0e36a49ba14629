#!/usr/bin/env bash
# assert_server.sh: prints the pg_config of a PostgreSQL with assertions, and builds that server first if it is not there.
#
# The sources are Debian's: the server, and the extensions that the tests use beside queen. The server also tells
# valgrind about its memory contexts, which costs next to nothing without valgrind, so one build serves both purposes.
#
#   ASSERT_MAJOR=18   which version
#   QUEEN_CACHE=DIR   where it is kept: /var/cache/queen for root, else ~/.cache/queen. Delete it to build a newer one.
. "$(dirname "$0")/env.sh"

major=${ASSERT_MAJOR:-18}
options=(--enable-cassert --enable-tap-tests --without-icu --without-readline --with-lz4 --with-ssl=openssl
	'CFLAGS=-O1 -g1' CPPFLAGS=-DUSE_VALGRIND)
declare -A extensions=([plproxy]=postgresql-plproxy [pg_repack]=pg-repack [pg_cron]=pg-cron)

prefix=$CACHE/assert-$major
mkdir -p "$CACHE"
exec 9>"$prefix.lock"
flock 9
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
make=(env -u MAKEFLAGS -u MFLAGS -u MAKELEVEL "PATH=$prefix/bin:$PATH" make -s -j"$JOBS")

# sources SUITE COMMAND…: apt-get with lists of its own, so that the machine's stay as they are and root is not needed
sources() {
	local dir=$work/$1 suite=$1
	shift
	local apt=(apt-get -q -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$dir/lists"
		-o Dir::Cache="$dir/cache" -o APT::Sandbox::User="$(id -un)")
	if [ ! -d "$dir" ]; then
		mkdir -p "$dir"/{lists,cache/archives}/partial
		say "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $DEBIAN_MIRROR $suite main" >"$dir/sources.list"
		"${apt[@]}" update
	fi
	"${apt[@]}" "$@"
}

# enter PACKAGE: into its upstream sources. Debian's patches are not needed: they move files to where Debian wants them.
enter() {
	local suite
	mkdir -p "$work/$1/source"
	cd "$work/$1"
	for suite in sid testing stable; do # sid's files come and go
		compgen -G './*.orig.tar.*' >/dev/null || sources "$suite" source --download-only "$1" || true
	done
	tar -xf ./*.orig.tar.*[z2] -C source --strip-components=1
	cd source
}

build_server() {
	rm -rf "$prefix"
	enter "postgresql-$major"
	env -u CXX ./configure --prefix="$prefix" "${options[@]}"
	"${make[@]}" world-bin
	"${make[@]}" install-world-bin
	cp src/tools/valgrind.supp "$prefix/"
	say "${options[*]}" >"$prefix/options"
}

build_extension() {
	enter "$1"
	"${make[@]}" PG_CONFIG="$prefix/bin/pg_config"
	"${make[@]}" PG_CONFIG="$prefix/bin/pg_config" install
}

# logged COMMAND…: sets rc. Within "if" or before "||" the shell would not stop at the first error.
logged() {
	set +e
	(set -e; "$@") >>"$prefix.log" 2>&1 </dev/null
	rc=$?
	set -e
}

if [ "$(cat "$prefix/options" 2>/dev/null)" != "${options[*]}" ]; then
	"$TOP/tools/need.sh" server-sources >&2
	say "assert_server.sh: building PostgreSQL $major with assertions in $prefix, which takes some minutes" >&2
	rm -f "$prefix.log"
	logged build_server
	[ "$rc" = 0 ] || { tail -n 30 "$prefix.log" >&2; die "failed; the whole output is in $prefix.log"; }
fi
for extension in "${!extensions[@]}"; do
	[ ! -e "$prefix/tried-$extension" ] || continue
	logged build_extension "${extensions[$extension]}"
	# a download is worth another try, a compilation is not
	[ ! -e "$work/${extensions[$extension]}/source/Makefile" ] || touch "$prefix/tried-$extension"
	[ "$rc" = 0 ] || say "assert_server.sh: $extension cannot be installed, see $prefix.log; the tests that need it are skipped" >&2
done
say "$prefix/bin/pg_config"
