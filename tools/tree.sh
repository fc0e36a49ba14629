#!/usr/bin/env bash
# tree.sh [DIR]: a private, relocated copy of the server that PG_CONFIG names, with our extension installed in it.
#
# DIR (default build/pgNN) gets the same layout below it as the server has below /, for example
# DIR/usr/lib/postgresql/15/{bin,lib} and DIR/usr/share/postgresql/15: a server finds its files relative to the real
# path of its binary. So the programs are copied and everything else is a link, and nothing outside DIR is written.
# Whatever was built by "make" goes in by "make install DESTDIR=DIR"; so does test/modules/queen_test, if it is there.
# Prints the directory of the programs; its pg_config knows the rest.
#
# PG_PRIVATE=1: the server is there for the tests only, so the extension goes into it, and DIR has links to its directories. Some
# builds, conda-forge's among them, find their files only where they were installed, so that a copy is of no use.
# QUEEN_TEMPLATES=DIR: DIR/tree is such a tree, and up to date, so it is copied. tools/check.sh sets this.
. "$(dirname "$0")/env.sh"

dir=${1:-$TOP/build/pg$PG_MAJOR}
mkdir -p "$dir"
dir=$(cd "$dir" && pwd -P)

# link_all FROM [BUT]: DIR/FROM becomes a directory of links to what is in FROM
link_all() {
	mkdir -p "$dir$1"
	find "$dir$1" -maxdepth 1 -lname "$1/*" -delete
	find "$1" -mindepth 1 -maxdepth 1 ! -name "${2:-.}" -exec ln -sf -t "$dir$1" {} +
}

bin=$(pg --bindir) lib=$(pg --pkglibdir) share=$(pg --sharedir) include=$(pg --pkgincludedir)

if [ -n "${QUEEN_TEMPLATES:-}" ]; then
	cp -a "$QUEEN_TEMPLATES/tree/." "$dir"
	say "$dir$bin"
	exit
fi

if [ -n "${PG_PRIVATE:-}" ]; then
	for d in "$bin" "$lib" "$share" "$include"; do
		mkdir -p "$dir${d%/*}"
		ln -sfn "$d" "$dir$d"
	done
else
	mkdir -p "$dir$bin"
	cp -Lpu "$bin"/* "$dir$bin/"
	link_all "$lib"
	link_all "$share" extension
	link_all "$share/extension"
	[ -e "$dir$include" ] || { mkdir -p "$dir${include%/*}" && ln -s "$include" "$dir$include"; }

	# A copy of ours that somebody installed into the system must not be reached, nor written through a link.
	find "$dir$lib" "$dir$share/extension" -maxdepth 1 -type l \( -name 'queen.*' -o -name 'queen--*' -o -name 'queen_*' \) -delete
fi

ln -sfn "$("$TOP/tools/old_release.sh" --cache)" "$dir$lib/queen_releases" # for test/t/OldRelease.pm

install_into() { mk -s "$@" install "DESTDIR=$dir" >/dev/null; }
exec {lock}<"$TOP/Makefile" && flock "$lock" # this builds, and tests start several servers at once
install_into -C "$TOP" install-for-tests
module=$TOP/test/modules/queen_test
if [ -f "$module/Makefile" ]; then
	mk -s -C "$module" clean >/dev/null # small, and nothing there knows which compiler and server it was built for
	cc=$(pg --cc)
	if command -v "${cc%% *}" >/dev/null; then cc=; fi # a server from elsewhere names a compiler that is not here, and its options
	install_into -C "$module" ${cc:+CC=cc "CFLAGS=-O2 -fno-strict-aliasing -fwrapv -idirafter ../../../mk/include"}
fi

[ "$("$dir$bin/pg_config" --pkglibdir)" -ef "$dir$lib" ] ||
	die "the copy in $dir does not find its own files; PG_PRIVATE=1 does without a copy"
say "$dir$bin"
