#!/usr/bin/env bash
# cross.sh [TARGET…]: builds queen and queen_cluster for other machines, with the Makefile, unoptimised, in build/cross.
#
#   arm                  Linux on 64-bit ARM, for Debian's server of that architecture. Four regression tests, or TESTS, then run
#                        on it under QEMU, which shows an unsigned char, but not ARM's weaker ordering of memory accesses.
#   macos-15, macos-18   Apple silicon. There, int64 is long up to PostgreSQL 17, and long long from 18 on. Nothing is run. The
#                        system's headers are zig's, and the server's are Debian's, adjusted. Needs micromamba.
#
# Warnings are errors. The servers are kept in QUEEN_CACHE/arm64-*. The output is that of tools/parts.sh.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh

[ $# -gt 0 ] || set -- arm macos-15 macos-18
for target; do [[ $target =~ ^(arm|macos-15|macos-18)$ ]] || die "no such target: $target"; done
tools/need.sh cross

declare -A suite_of=([15]=bookworm [17]=trixie [18]=sid)
export WERROR=1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
chmod 755 "$work"

# script FILE COMMAND: a program that passes its arguments to COMMAND
script() { rm -f "$1" && printf '#!/bin/bash\nexec %s "$@"\n' "$2" >"$1" && chmod +x "$1"; }

# get_server VERSION: sets root to a folder that has Debian's PostgreSQL for arm64, whose programs run under QEMU
get_server() {
	root=$CACHE/arm64-$1
	[ ! -d "$root" ] || return 0
	local new=$root.$$ bin=usr/lib/postgresql/$1/bin program
	# shellcheck disable=SC2034 # unpack_from reads it
	local DEBIAN_ARCH=arm64
	{
		unpack_from "${suite_of[$1]}" "$new" '^z?lib' "postgresql-$1" "postgresql-client-$1" &&
			unpack_from "${suite_of[$1]}" "$new" '^$' "postgresql-server-dev-$1" libpq-dev libzstd-dev liblz4-dev libxxhash-dev
	} >"$work/log" 2>&1 || { tail "$work/log" && rm -rf "$new" && return 1; }
	[ -e "$new/lib" ] || ln -s usr/lib "$new/lib"
	for program in postgres initdb pg_config; do
		mv "$new/$bin/$program"{,.arm64}
		script "$new/$bin/$program" "qemu-aarch64 -cpu cortex-a72 -L ${root@Q} \"\$0.arm64\""
	done
	mv -T "$new" "$root"
}

build() { mkdir -p "build/cross/$target" && mk -s -k -C "build/cross/$target" -f ../../../Makefile "${unoptimized[@]}" "$@"; }

arm() {
	local root bin cross tests
	get_server "$PG_MAJOR" || return
	bin=$root/usr/lib/postgresql/$PG_MAJOR/bin
	cross=("PG_CONFIG=$bin/pg_config" CC=aarch64-linux-gnu-gcc CXX=aarch64-linux-gnu-g++ "DESTDIR=$work")
	(cd / && cp -a --parents "${root#/}"/usr/{lib,share}/postgresql "$work") && cp -R test expected "$work" || return
	build "${cross[@]}" install-for-tests && mk -s -B -C "$work/test/modules/queen_test" "${cross[@]}" install || return
	say "ok queen and queen_cluster build for ARM"

	# emulation is slow; these use both kinds of queue, and text beyond ASCII
	read -ra tests <<<"${TESTS:-pop odd_names cron workqueue}"
	ln -sf "$(pg --bindir)"/{psql,pg_ctl,pg_dump} "$work$bin"
	install -d -o "$(tools/as_user.sh --name)" "$work/out" && cd "$work/out" || return
	"$TOP/tools/as_user.sh" "$(dirname "$(pg --pgxs)")/../test/regress/pg_regress" --bindir="$work$bin" --inputdir=../test \
		--temp-instance="$PWD/instance" --temp-config=../test/{regress,hotlist}.conf --no-locale --encoding=UTF8 "${tests[@]}" ||
		{ head -n 300 regression.diffs && tail log/*.log; return 1; }
	say "ok the regression tests ${tests[*]} pass on an emulated ARM"
}

# stub ELF_FILE OPTION…: a Mach-O file that exports the same names, so that the linker notices any other that we need
stub() {
	aarch64-linux-gnu-nm -D --defined-only --without-symbol-versions "$1" |
		awk '$2 != "A" { print ".globl _" $3 "\n_" $3 ": ret" }' | "$sdk/c++" -x assembler - "${@:2}"
}

# make_sdk VERSION: a compiler, headers and libraries in $sdk
make_sdk() {
	local zig lib compiler
	zig=$(tools/need_conda.sh zig) || return
	lib=${zig%/bin}/lib/zig
	mkdir -p "$sdk"/{include,lib}
	cp -a "$root"/usr/include/{zstd*.h,lz4.h,xxhash.h,postgresql/*.h,"postgresql/$1/server"} "$sdk/include"
	cp -p "$sdk"/include/server/{port/darwin.h,pg_config_os.h}
	sed -i -E '/define (ENABLE_NLS|ENABLE_GSS|USE_OPENSSL|USE_ICU|USE_LIBURING|HAVE_POSIX_FA[A-Z]*|HAVE_SYNC_FILE_RANGE|HAVE_SYNCFS) /d
		s/(HAVE_DECL_STRL(CAT|CPY)) 0/\1 1/; s/(PG_[CX_]*PRINTF_ATTRIBUTE) gnu_printf/\1 printf/' "$sdk/include/server/pg_config.h"
	touch -r "$sdk"/include/server/{postgres,pg_config}.h # or clang would refuse the precompiled header of the last run
	cp "$lib"/libc/darwin/libSystem.tbd "$sdk/lib"
	ln -sf "$(command -v ld.lld)" "$sdk/ld64.lld"
	# "zig c++" would choose the linker's options itself, and knows no -bundle
	compiler=("$zig/zig" clang --driver-mode=g++ --target=arm64-apple-macos13 -Wno-unused-command-line-argument
		-nostdinc -isystem"$lib"/{libcxx/include,include,libc/include/any-macos-any} -isystem"$sdk/include"
		-D_LIBCPP_{REMOVE_TRANSITIVE_INCLUDES,ABI_VERSION=1,ABI_NAMESPACE=__1,PSTL_CPU_BACKEND_SERIAL,HARDENING_MODE=_LIBCPP_HARDENING_MODE_NONE}
		-B"$sdk" -fuse-ld=lld -nostdlib++ -L"$sdk/lib")
	script "$sdk/c++" "${compiler[*]@Q}"
	# std::sort of numbers is all that we take from the library libc++
	"$sdk/c++" -std=c++20 -fno-exceptions -D_LIBCPP_BUILDING_LIBRARY "$lib/libcxx/src/algorithm.cpp" -dynamiclib -o "$sdk/lib/libc++.dylib" &&
		stub "$root/usr/lib/postgresql/$1/bin/postgres.arm64" -o "$sdk/postgres" &&
		stub "$root/usr/lib/aarch64-linux-gnu/libpq.so" -dynamiclib -o "$sdk/lib/libpq.dylib" &&
		stub "$root/usr/lib/aarch64-linux-gnu/libzstd.so" -dynamiclib -o "$sdk/lib/libzstd.dylib" &&
		stub "$root/usr/lib/aarch64-linux-gnu/liblz4.so" -dynamiclib -o "$sdk/lib/liblz4.dylib"
}

# macos VERSION: this machine's PGXS, with the variables that it has on a Mac
macos() {
	local root sdk=$TOP/build/cross/$target/sdk suffix=.dylib
	[ "$1" -ge 16 ] || suffix=.so
	get_server "$1" && make_sdk "$1" || return
	build CXX=sdk/c++ PORTNAME=darwin DLSUFFIX=$suffix BE_DLLLIBS='-bundle_loader sdk/postgres' CPPFLAGS= LDFLAGS=-lc++ libdir=sdk/lib \
		includedir=sdk/include includedir_{server,internal}=sdk/include/server queen{,_cluster}$suffix &&
		say "ok queen and queen_cluster compile and link for PostgreSQL $1 on macOS"
}

for target; do part "$target" counted "${target%-*}" "${target#*-}"; done
parts_report
