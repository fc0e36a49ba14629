#!/usr/bin/env bash
# need.sh SET…: sees to it that what the named sets need works, and installs the Debian packages of what doesn't.
#
#   build        compiler, server, its headers, libzstd, liblz4, xxhash, libpq
#   cli          compiler and the libraries of the program, and the programs with which it reads files
#   npm, browser Node and npm; those and Chromium
#   test         build + cli + Google Test, TAP, the sources of locales, Python with psycopg 2 and 3, node-postgres, pgbouncer, Prometheus' exporter, and PL/Proxy, pg_repack, pg_cron and pgaudit where Debian has them
#   sanitizers   build + Google Test, clang with its sanitizers and fuzzer
#   lint         build + cli + clang, clang-format, clang-tidy, perl, binutils, git, shellcheck, flake8, mypy, promtool
#   all          test, sanitizers, lint, network, and PL/Perl
#   demo, bench, soak   build + Python with psycopg 2; bench also cli, PL/Proxy, PgQ, Redis and what the libraries need
#   docs         test without Google Test, TAP, locales and the exporter
#   site         MkDocs with the theme Material
#   examples     drivers of the languages of examples/ beyond those of docs, and the frameworks of docs/reference/other-frameworks.md
#   gem          Ruby, Rails, Bundler and RuboCop, for clients/ruby
#   go           the newest Go (tools/need_go.sh), and a compiler for its race detector
#   python       build + what the tests of clients/python use: its drivers, pytest, and the tools that build a package
#   celery       build + Celery, and what its tests use
#   bench-core   compiler, Google Benchmark
#   server-sources   what it takes to build PostgreSQL itself, and valgrind
#   versions     debootstrap
#   cross        build + a compiler and an emulator for ARM, and a linker for macOS
#   release      build + the tools that make .deb, .rpm, gems and npm archives
#   lintian      Debian's checker of packages
#   promtool     Prometheus, and its checker of metrics and rules
#   network      ip and nft, to split a cluster, and openssl for its certificates
#
# Everything is tried the way it is used: a header is compiled, a library linked, a module imported. That a file or a package is
# there proves little. Some packages are only unpacked, into build/unpacked: those of pgbouncer, Prometheus and its exporter would start a service for
# the whole machine, and that of node-postgres wants Debian's node where the machine may have another.
#
# Root runs apt-get, and so does a user whose sudo asks no password; others are told the command, and the exit status is 1. No
# cluster is made for a server that is installed, and none that is there is touched.
. "$(dirname "$0")/env.sh"

usage="usage: tools/need.sh build|cli|npm|browser|test|sanitizers|lint|all|demo|bench|soak|docs|site|examples|python|celery|gem|go|bench-core|server-sources|versions|cross|release|lintian|promtool|network …"
[ $# -gt 0 ] || die "$usage"

build=(make compiler server client headers zstd lz4 xxhash libpq)
cli=(make compiler pkg-config libpq-pc curl ssl simdjson microhttpd smartcols fmt csv kainjow-mustache xxhash rapidjson bzip2 xz-utils zstd-program openpyxl)
test=("${cli[@]}" gtest tap locales psycopg2 psycopg3 node-pg pgbouncer exporter plproxy repack cron pgaudit)
sanitizers=(gtest clang)
lint=("${cli[@]}" clang clang-format clang-tidy perl binutils git shellcheck flake8 mypy psycopg3 promtool)
parts=()
for set in "$@"; do
	case $set in
		build) parts+=("${build[@]}") ;;
		cli) parts+=("${cli[@]}") ;;
		npm) parts+=(npm) ;;
		browser) parts+=(chromium-headless-shell npm) ;;
		test) parts+=("${build[@]}" "${test[@]}") ;;
		sanitizers) parts+=("${build[@]}" "${sanitizers[@]}") ;;
		lint) parts+=("${build[@]}" "${lint[@]}") ;;
		all) parts+=("${build[@]}" "${test[@]}" "${sanitizers[@]}" "${lint[@]}" network plperl) ;;
		bench) parts+=("${build[@]}" "${cli[@]}" psycopg2 plproxy network pgq3 npm psycopg3 celery redis railties go) ;;
		demo | soak) parts+=("${build[@]}" psycopg2) ;;
		docs) parts+=("${build[@]}" "${cli[@]}" psycopg2 psycopg3 node-pg pgbouncer) ;;
		site) parts+=(mkdocs-material) ;;
		examples) parts+=(ruby php java laravel spring) ;;
		go) parts+=(compiler git go) ;;
		gem) parts+=(railties fugit webrick rubocop bundler git) ;;
		python) parts+=("${build[@]}" psycopg2 psycopg3 python-tests python-packaging git) ;;
		celery) parts+=("${build[@]}" psycopg2 psycopg3 python-tests celery redis) ;;
		bench-core) parts+=(make compiler benchmark) ;;
		server-sources) parts+=(make compiler bison flex pkgconf bzip2 zlib lz4 libpq tap valgrind) ;; # libpq brings the headers of OpenSSL
		versions) parts+=(debootstrap) ;;
		cross) parts+=("${build[@]}" g++-aarch64-linux-gnu qemu-user lld) ;;
		release) parts+=("${build[@]}" binutils dpkg-dev rpm ruby npm pkg-config curl microhttpd smartcols) ;; # the program runs, to write its manual page
		lintian | network | promtool) parts+=("$set") ;;
		*) die "no such set: $set; $usage" ;;
	esac
done
mapfile -t parts < <(printf '%s\n' "${parts[@]}" | awk '!seen[$0]++')

# Everything is built in the checkout, and root may have been there before.
if [ "$(id -u)" != 0 ]; then
	[ -w "$TOP" ] || die "$(id -un) cannot write to $TOP, which belongs to $(stat -c %U "$TOP"). Take a copy: cp -r '$TOP' ~/my-queen"
	foreign=$(find "$TOP/build" ! -type l ! -writable ! -user "$(id -un)" -print -quit 2>/dev/null) || true
	[ -z "$foreign" ] || die "$foreign belongs to $(stat -c %U "$foreign"), who has built here. Remove it: sudo rm -rf '$TOP/build'"
fi

unpacked=$TOP/build/unpacked/usr
scratch=$(mktemp -d)
log=$scratch/log
trap 'rm -rf "$scratch"' EXIT

# ---- what works ----

CXX=${CXX:-g++}
runs() { for program in "$@"; do "$program" --version || return; done; }
# includes HEADER OPTION…: the compiler finds it, and all that it includes
includes() {
	local header=$1
	shift
	$CXX -std=gnu++20 -E "$@" -x c++ - <<<"#include <$header>"
}
# links OPTION…: into a program of the compiler's
links() {
	say "int main() {}" >"$scratch/try.cpp"
	$CXX "$scratch/try.cpp" -o "$scratch/try" "$@"
}
# provides MODULE HEADER: pkg-config knows the library, and it can be used as it says. It is enough to begin the header.
provides() {
	local flags
	flags=$(pkg-config --cflags --libs "$1") || return
	say "#if !__has_include(<$2>)"$'\n#error\n#endif\nint main() {}' >"$scratch/try.cpp"
	# shellcheck disable=SC2086 # options
	$CXX "$scratch/try.cpp" -o "$scratch/try" $flags
}
fuzzes() {
	say 'extern "C" int LLVMFuzzerTestOneInput(const char *, unsigned long) { return 0; }' >"$scratch/try.cpp"
	clang++ "$scratch/try.cpp" -o "$scratch/try" -fsanitize=fuzzer,address,undefined
}
works() {
	case $1 in
		make | clang-format | clang-tidy | perl | git | shellcheck | lintian | bison | flex | pkgconf | bzip2 | valgrind | pkg-config | node) runs "$1" ;;
		chromium-headless-shell) runs "$1" || { [ ! -e /etc/debian_version ] && runs chromium; } ;;
		g++-aarch64-linux-gnu) runs aarch64-linux-gnu-g++ ;;
		qemu-user) runs qemu-aarch64 ;;
		lld) runs ld.lld ;;
		dpkg-dev) runs dpkg-source ;;
		rpm) runs rpmbuild ;;
		npm) runs node npm ;;
		compiler) includes ranges && links ;;
		server) runs "$(pg --bindir)"/{postgres,initdb,pg_ctl,pgbench} ;;
		client) runs "$(pg --bindir)"/{psql,pg_dump} "$(dirname "$(pg --pgxs)")/../test/regress/pg_regress" ;;
		headers) includes postgres.h -I"$(pg --includedir-server)" -idirafter "$TOP/mk/include" ;;
		zstd) includes zstd.h && links -lzstd ;;
		zlib) includes zlib.h && links -lz ;;
		lz4) includes lz4.h && links -llz4 ;;
		libpq) includes libpq-fe.h -idirafter "$(pg --includedir)" && links -L"$(pg --libdir)" -lpq ;;
		# Debian has it for its own servers of these versions; elsewhere the cluster's tests are skipped
		repack | cron) [[ $PG_CONFIG != /usr/lib/postgresql/* ]] || [ -e "$(pg --sharedir)/extension/pg_$1.control" ] ;;
		pgaudit) [[ $PG_CONFIG != /usr/lib/postgresql/* ]] || [ -e "$(pg --sharedir)/extension/pgaudit.control" ] ;;
		plproxy) [[ ! $PG_CONFIG =~ ^/usr/lib/postgresql/(15|17|18)/ ]] || [ -e "$(pg --sharedir)/extension/plproxy.control" ] ;;
		plperl) [[ $PG_CONFIG != /usr/lib/postgresql/* ]] || [ -e "$(pg --sharedir)/extension/plperl.control" ] ;;
		pgq3) [[ $PG_CONFIG != /usr/lib/postgresql/* ]] || [ -e "$(pg --sharedir)/extension/pgq.control" ] ;;
		libpq-pc) provides libpq libpq-fe.h ;;
		curl) provides 'libcurl >= 7.76' curl/curl.h ;;
		ssl) provides libcrypto openssl/hmac.h ;;
		simdjson) provides 'simdjson >= 3' simdjson.h ;;
		smartcols) provides smartcols libsmartcols/libsmartcols.h ;;
		microhttpd) provides libmicrohttpd microhttpd.h ;;
		fmt) provides 'fmt >= 9' fmt/format.h ;;
		rapidjson) includes rapidjson/reader.h ;;
		xz-utils) runs xz ;;
		zstd-program) runs zstd ;;
		openpyxl) /usr/bin/python3 -I -c 'import openpyxl' ;;
		csv) includes csv.h && links -lcsv ;;
		kainjow-mustache) includes kainjow/mustache.hpp ;;
		xxhash) includes xxhash.h ;;
		gtest) includes gtest/gtest.h && links -lgtest_main -lgtest ;;
		benchmark) includes benchmark/benchmark.h && links -lbenchmark ;;
		clang) fuzzes ;;
		tap) runs prove && /usr/bin/perl -MIPC::Run -MTest::More -MTime::HiRes -e 1 ;;
		locales) [ ! -e /etc/debian_version ] || [ -e /usr/share/i18n/locales/ja_JP ] ;; # elsewhere their test is skipped
		binutils) runs nm objdump ;;
		psycopg2 | psycopg3) /usr/bin/python3 -c "import ${1%3}" ;; # Debian's, whichever comes first in PATH
		python-tests) /usr/bin/python3 -c 'import asyncpg, django, greenlet, pytest, sqlalchemy, xxhash' ;;
		mkdocs-material) /usr/bin/python3 -I -c 'import mkdocs.utils, pymdownx; mkdocs.utils.get_theme_dir("material")' ;;
		celery) /usr/bin/python3 -c 'import celery' && [ -x /usr/bin/celery ] ;;
		redis) /usr/bin/python3 -c 'import hiredis, redis' && runs redis-cli ;;
		python-packaging) /usr/bin/python3 -I -c 'import setuptools, build.env, ensurepip, pip, wheel' ;;
		flake8 | mypy) /usr/bin/python3 -I -m "$1" --version ;;
		node-pg) PATH=/usr/bin:$PATH NODE_PATH=$unpacked/share/nodejs node -e 'require("pg")' ;;
		go) "$CACHE/go/usr/bin/go" version ;;
		php | java) /usr/bin/python3 -B test/conformance/run.py --has "$1" ;;
		ruby) /usr/bin/ruby -rpg -e "" ;;
		railties) /usr/bin/ruby -e '%w[railties activerecord actionmailer pg].each { Gem::Specification.find_by_name(_1) }' ;;
		webrick) /usr/bin/ruby -rwebrick -e "" ;;
		fugit) /usr/bin/ruby -e 'gem "fugit"' || ! grep -q bookworm /etc/os-release ;; # Debian 13 lacks it
		rubocop | bundler) [ -x "/usr/bin/$1" ] ;;
		laravel | spring) /usr/bin/python3 -B test/docs/examples.py --has "$1" ;;
		pgbouncer) runs "$unpacked/sbin/pgbouncer" ;;
		exporter) runs "$unpacked/bin/prometheus-postgres-exporter" ;;
		promtool) runs "$unpacked/bin/promtool" ;;
		network) PATH=$PATH:/usr/sbin type ip nft openssl ;;
		debootstrap) PATH=$PATH:/usr/sbin command -v debootstrap ;;
	esac >"$log" 2>&1 </dev/null
}
missing=()
for part in "${parts[@]}"; do
	works "$part" || missing+=("$part")
done
[ ${#missing[@]} -gt 0 ] || exit 0

# ---- apt ----

export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin # dpkg wants them; "su" without "-" leaves them out
root=()
[ "$(id -u)" = 0 ] || root=(sudo -n)
as_root() { "${root[@]}" env DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l "$@"; }
can_install=''
! as_root apt-get --version >/dev/null 2>&1 || can_install=1

# slowly WHAT COMMAND…: apt may take minutes, and wait for another one: every ten seconds its last line is shown
slowly() {
	local start=$SECONDS rc=0 ticker
	say "need.sh: $1"
	shift
	: >"$log"
	while sleep 10 >/dev/null 2>&1; do say "need.sh:   $((SECONDS - start)) s: $(tail -n 1 "$log" | cut -c 1-100)"; done &
	ticker=$!
	"$@" >>"$log" 2>&1 </dev/null || rc=$?
	kill "$ticker" 2>/dev/null
	wait "$ticker" 2>/dev/null || true
	return "$rc"
}
# without this option, a new libpq would bring a new server, since both have one source package
alone=(-o APT::Get::Upgrade-By-Source-Package=false)
apt() { as_root apt-get -y -q "${alone[@]}" -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 "$@"; }

start=$SECONDS own=()
if [ -n "$can_install" ]; then
	# One of the machine's own sources that fails is no reason to give up: the lists that are there may do.
	slowly "reading apt's lists of packages" apt update || grep -E '^E: ' "$log" | sed 's/^/need.sh: going on after: /' || true
elif [[ " ${missing[*]} " =~ \ (node-pg|pgbouncer|exporter|promtool)\  ]] && command -v apt-get >/dev/null && ! apt-cache show pgbouncer >/dev/null 2>&1; then
	# What is only unpacked needs no root, and no lists of the machine's either.
	mkdir -p "$scratch"/{state/lists,cache/archives}/partial
	own=(-o "Dir::State=$scratch/state" -o "Dir::Cache=$scratch/cache")
	slowly "reading lists of packages, of which apt has none" apt-get -q "${own[@]}" update || true
fi

# ---- what has to be installed for it, and what to be unpacked ----

installed() { [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }

server=postgresql-$PG_MAJOR keeps_server=''
! installed "$server" || keeps_server=$(dpkg-query -W -f '${Version}' "$server")
# fitting PACKAGE: prints it with the server's version, or else the newest that does not update the server, which would restart its clusters
fitting() {
	local version plan
	for version in $keeps_server $(apt-cache madison "$1" | cut -d '|' -f 2); do
		plan=$(apt-get "${alone[@]}" --simulate --no-install-recommends install "$1=$version") || continue
		[[ -n $keeps_server && $plan == *$'\n'"Inst $server "* ]] || { say "$1${keeps_server:+=$version}" && return; }
	done 2>/dev/null
	return 1
}

packages=() downloads=()
for part in "${missing[@]}"; do
	case $part in
		compiler)
			case $CXX in
				*clang++*) packages+=(clang) ;;
				*) packages+=(g++) ;;
			esac
			;;
		server | client | headers)
			[ "$PG_CONFIG" = "/usr/lib/postgresql/$PG_MAJOR/bin/pg_config" ] || [ "$(pg --bindir)" = "/usr/lib/postgresql/$PG_MAJOR/bin" ] ||
				die "the PostgreSQL of PG_CONFIG=$PG_CONFIG is no Debian package, and it lacks its $part: install them, or unset PG_CONFIG"
			;;&
		server) packages+=("$server") keeps_server='' ;;
		client) packages+=("postgresql-client-$PG_MAJOR") ;;
		headers)
			# nothing works without them, so here the server may have to be updated
			package=$(fitting "postgresql-server-dev-$PG_MAJOR") || package=postgresql-server-dev-$PG_MAJOR keeps_server=''
			packages+=("$package")
			;;
		zstd | lz4 | xxhash | gtest | benchmark | ssl | simdjson | microhttpd | smartcols | fmt | csv | kainjow-mustache) packages+=("lib$part-dev") ;;
		zlib) packages+=(zlib1g-dev) ;;
		rapidjson) packages+=(rapidjson-dev) ;;
		zstd-program) packages+=(zstd) ;;
		openpyxl) packages+=(python3-openpyxl) ;;
		node) packages+=(nodejs) ;;
		libpq | libpq-pc) packages+=(libpq-dev) ;;
		curl) installed libcurl4-gnutls-dev || installed libcurl4-nss-dev || packages+=(libcurl4-openssl-dev) ;; # they exclude each other
		plproxy | pgq3 | repack | cron | pgaudit | plperl)
			name=$server-$part
			[ "$part" != plperl ] || name=postgresql-plperl-$PG_MAJOR
			if [ -n "$can_install" ] && package=$(fitting "$name"); then
				packages+=("$package")
			else
				say "need.sh: $name cannot be installed; the tests that need it are skipped"
			fi
			;;
		network) packages+=(iproute2 nftables openssl) ;;
		clang) packages+=(clang libclang-rt-dev) ;;
		tap) packages+=(perl libipc-run-perl) ;;
		psycopg2) packages+=(python3 python3-psycopg2) ;;
		psycopg3) packages+=(python3 python3-psycopg) ;;
		python-tests) packages+=(python3-{asyncpg,django,greenlet,pytest,sqlalchemy,xxhash}) ;;
		celery) packages+=(celery python3-celery) ;;
		redis) packages+=(python3-redis python3-hiredis redis-tools) ;;
		python-packaging) packages+=(python3-{build,pip,setuptools,venv,wheel}) ;;
		flake8) packages+=(python3-flake8) ;;
		ruby) packages+=(ruby ruby-pg) ;;
		php) packages+=(php-cli php-pgsql php-curl) ;;
		go) slowly "unpacking Go" "$TOP/tools/need_go.sh" || say "need.sh: Go cannot be had ($(tail -n 1 "$log")); the tests in Go are skipped" ;;
		java) packages+=(default-jdk-headless libpostgresql-jdbc-java) ;;
		railties) packages+=(ruby ruby-railties ruby-activerecord ruby-actionmailer ruby-pg) ;;
		fugit | webrick) packages+=("ruby-$part") ;;
		laravel) packages+=(php-cli php-pgsql php-illuminate-database) ;;
		spring) packages+=(default-jdk-headless libpostgresql-jdbc-java libspring-jdbc-java) ;;
		node-pg)
			PATH=/usr/bin:$PATH command -v node >/dev/null || packages+=(nodejs)
			downloads+=(node-pg)
			;;
		pgbouncer)
			for package in $(apt-cache "${own[@]}" depends pgbouncer 2>/dev/null | sed -n 's/^ *Depends: \(lib[^ ]*\)$/\1/p'); do
				installed "$package" || packages+=("$package")
			done
			downloads+=(pgbouncer)
			;;
		exporter) downloads+=(prometheus-postgres-exporter) ;;
		promtool)
			downloads+=(prometheus)
			! apt-cache "${own[@]}" depends prometheus 2>/dev/null | grep -w promtool >/dev/null || downloads+=(promtool) # since Debian 13
			;;
		*) packages+=("$part") ;;
	esac
done
mapfile -t packages < <(printf '%s\n' "${packages[@]}" | sed '/^$/d' | sort -u)

yourself() { # the one command that helps
	local command="apt-get update && apt-get install --no-install-recommends ${packages[*]}"
	if [ "$(id -u)" = 0 ]; then
		say "  $command"
	elif command -v sudo >/dev/null; then
		say "  sudo sh -c '$command'"
	else
		say "  su - -c '$command'"
	fi
}
if ! command -v apt-get >/dev/null; then
	die "missing: ${missing[*]}. This is no Debian; there the packages are called ${packages[*]} ${downloads[*]}"
fi

if [ -z "$can_install" ] && [ ${#packages[@]} -gt 0 ]; then
	{
		say "need.sh: some packages have to be installed first, which only root can do:"
		say
		yourself
		say
		say "Then run the same again."
	} >&2
	exit 1
fi

failed() {
	{
		tail -n 15 "$log"
		say "need.sh: failed: $1"
		[ ${#packages[@]} = 0 ] || { say "To see more of it, run this as root:" && say && yourself; }
	} >&2
	exit 1
}

# A new server would get a cluster "main" and start it. The setting is the machine's, so it is changed only while apt runs.
conf=/etc/postgresql-common/createcluster.conf mark='# need.sh is installing'
no_cluster() {
	installed postgresql-common || apt install --no-install-recommends postgresql-common || return
	trap 'as_root sed -i "/$mark/d" "$conf"; rm -rf "$scratch"' EXIT
	say "create_main_cluster = false $mark" | as_root tee -a "$conf" >/dev/null
}
install() {
	case " ${packages[*]} " in *" $server "*) no_cluster || return ;; esac
	apt install --no-install-recommends "${packages[@]}"
}
if [ ${#packages[@]} -gt 0 ]; then
	slowly "installing ${packages[*]}" install || failed "apt-get install"
fi

# node-postgres is many packages
unpack() {
	local package all=()
	for package in "${downloads[@]}"; do
		case $package in
			node-*) mapfile -t -O "${#all[@]}" all < <(apt-cache "${own[@]}" depends --recurse --no-recommends --no-suggests --no-conflicts \
				--no-breaks --no-replaces --no-enhances "$package" | grep '^node-' | sort -u) ;;
			*) all+=("$package") ;;
		esac
	done
	(cd "$scratch" && apt-get -q "${own[@]}" download "${all[@]}") || return
	for package in "$scratch"/*.deb; do dpkg -x "$package" "${unpacked%/usr}" || return; done
}
if [ ${#downloads[@]} -gt 0 ]; then
	mkdir -p "$unpacked"
	slowly "unpacking ${downloads[*]} into build/unpacked" unpack || failed "apt-get download ${downloads[*]}"
fi

for part in "${missing[@]}"; do
	[[ $part =~ ^(plproxy|pgq3|repack|cron|pgaudit|plperl|go)$ ]] || works "$part" || { cat "$log" >&2; die "failed: $part still doesn't work, see above"; }
done
say "need.sh: done in $((SECONDS - start)) s"
