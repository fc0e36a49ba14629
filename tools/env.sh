# env.sh: what the scripts here have in common; to be sourced.
#
# Sets: TOP (the checkout), PG_CONFIG and PG_MAJOR (which server), TMPDIR (where servers can run), JOBS, CLANG_VERSION,
# DEBIAN_MIRROR, CACHE (what takes long to make, and outlives the checkout).
# Functions: say, die, copy_checkout, unpack_from, install_pinned, mk, pg, names, our_clang, verdict.
# shellcheck shell=bash disable=SC2034
set -euo pipefail
umask 022 # what root builds, an unprivileged server reads
export LC_ALL=C
unset CDPATH GREP_OPTIONS
unset PYTHONHOME PYTHONPATH PERL5LIB PERL5OPT # for another python or perl than Debian's, which is the one that runs here

# Whatever leads to a server of the user's own must not lead there from here. Inside tools/with_server.sh they lead to ours.
if [ -z "${QUEEN_SERVER_PID:-}" ]; then
	for v in "${!PG@}"; do
		case $v in PG_* | PGMQ | PGISOLATIONTIMEOUT | PGCTLTIMEOUT) ;; *) unset "$v" ;; esac
	done
fi

TOP=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
JOBS=${JOBS:-$(nproc 2>/dev/null || echo 2)}
DEBIAN_MIRROR=http://deb.debian.org/debian
CACHE=${QUEEN_CACHE:-${XDG_CACHE_HOME:-${HOME:-/tmp}/.cache}/queen}
[ "$(id -u)" != 0 ] || CACHE=${QUEEN_CACHE:-/var/cache/queen} # the servers' user cannot read root's home

say() { printf '%s\n' "$*"; }
die() { printf '%s: %s\n' "${0##*/}" "$*" >&2; exit 1; }

# holds_servers DIR: their user can write there and run what is written, and a socket's name, at most 107 bytes, fits
# shellcheck disable=SC2016 # expanded by the inner shell
holds_servers() {
	[[ $1 =~ ^/[A-Za-z0-9._/+-]{1,50}$ ]] && [ -w "$1" ] &&
		"$TOP/tools/as_user.sh" sh -c 'f=$(mktemp "$1/queen.XXXXXX") && echo "#!/bin/sh" >"$f" && chmod 700 "$f" && "$f"; rc=$?; rm -f "$f"; exit $rc' \
			sh "$1" 2>/dev/null
}
if [ "${QUEEN_TMPDIR:-}" != "${TMPDIR:-/tmp}" ]; then # not yet looked at
	for QUEEN_TMPDIR in "${TMPDIR:-/tmp}" /tmp /var/tmp /dev/shm "${HOME:-}" ''; do ! holds_servers "$QUEEN_TMPDIR" || break; done
	[ -n "$QUEEN_TMPDIR" ] || die "servers can run neither in ${TMPDIR:-/tmp} nor in /var/tmp: name a directory in TMPDIR that $(
		"$TOP/tools/as_user.sh" --name) can write to, with a short path, on a file system that isn't mounted noexec"
	export QUEEN_TMPDIR TMPDIR=$QUEEN_TMPDIR
fi

# The same choice as in the Makefile: PG_CONFIG, else PG_MAJOR, else 15, or what the distribution has. Where that one isn't
# installed, but another with its headers is, that is taken.
if [[ ${PG_CONFIG:-} =~ ^/usr/lib/postgresql/([0-9]+)/bin/pg_config$ ]]; then
	PG_MAJOR=${BASH_REMATCH[1]} # perhaps not installed yet
elif [ -n "${PG_CONFIG:-}" ]; then
	PG_MAJOR=$("$PG_CONFIG" --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/') || die "PG_CONFIG=$PG_CONFIG does not run"
else
	if [ -z "${PG_MAJOR:-}" ]; then
		case $(. /etc/os-release 2>/dev/null && echo "${VERSION_CODENAME:-}") in
			trixie) PG_MAJOR=17 ;;
			forky | sid) PG_MAJOR=18 ;;
			*) PG_MAJOR=15 ;;
		esac
		for v in "$PG_MAJOR" 18 17 16; do
			if [ -x "/usr/lib/postgresql/$v/bin/postgres" ] && [ -e "/usr/include/postgresql/$v/server/postgres.h" ]; then
				PG_MAJOR=$v
				break
			fi
		done
	fi
	PG_CONFIG=/usr/lib/postgresql/$PG_MAJOR/bin/pg_config
fi
export PG_MAJOR PG_CONFIG

# copy_checkout DIR: the project's files as they are here, new ones included, with their times
copy_checkout() {
	mkdir -p "$1"
	if [ -e "$TOP/.git" ]; then
		git -C "$TOP" -c safe.directory="$TOP" ls-files -z --cached --others --exclude-standard |
			tar -C "$TOP" -c --null --ignore-failed-read -T - 2>/dev/null
	else
		tar -C "$TOP" -c --exclude=./build --exclude='*.so' .
	fi | tar -x -C "$1"
}

# unpack_from SUITE DIR PATTERN PACKAGE…: unpacks packages of any release of Debian, and those of their dependencies that
# match. apt gets lists of its own, so the machine's stay as they are, and root is not needed. DEBIAN_ARCH names another architecture.
unpack_from() (
	suite=$1 dir=$2 pattern=$3
	shift 3
	own=(-q -o Dir::Etc::SourceList="$dir/apt/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$dir/apt/lists"
		-o Dir::State::status=/dev/null -o Dir::Cache="$dir/apt/cache" -o Acquire::Languages=none -o APT::Sandbox::User="$(id -un)")
	[ -z "${DEBIAN_ARCH:-}" ] || own+=(-o APT::Architecture="$DEBIAN_ARCH" -o APT::Architectures="$DEBIAN_ARCH")
	mkdir -p "$dir"/apt/{lists,cache/archives}/partial && cd "$dir/apt" &&
		say "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $DEBIAN_MIRROR $suite main" >sources.list &&
		apt-get "${own[@]}" update || return
	mapfile -t needed < <(apt-cache "${own[@]}" depends --recurse --important "$@" | grep -E "$pattern")
	apt-get "${own[@]}" download "$@" "${needed[@]}" || return
	for package in ./*.deb; do dpkg -x "$package" "$dir" || return; done
	rm -r "$dir/apt"
)

# install_pinned NAME OPTION…: the packages of tools/pinned/NAME, into the current directory
install_pinned() {
	cp "$TOP/tools/pinned/$1"/*.json . && npm ci --prefix . --loglevel=error --prefer-offline --no-audit --no-fund --ignore-scripts "${@:2}" >&2 || return
	[ -d node_modules/@prisma/client ] || return 0
	cp "$TOP/tools/pinned/$1/schema.prisma" .
	# a client needs neither the engines, which Prisma would download, nor a check for updates
	CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=/bin/true PRISMA_QUERY_ENGINE_LIBRARY=/bin/true node_modules/.bin/prisma generate >/dev/null
}

# make without the outer make's flags (a jobserver that we are no part of), with the choices that matter
mk() {
	local vars=("PG_CONFIG=$PG_CONFIG" CLI=no)
	[ -z "${CXX:-}" ] || vars+=("CXX=$CXX")
	[ -z "${WERROR:-}" ] || vars+=("WERROR=$WERROR")
	# shellcheck disable=SC2086 # MK_WRAP is a command with its options
	env -u MAKEFLAGS -u MFLAGS -u MAKELEVEL -u SUITES -u TESTS ${MK_WRAP:-} make --no-print-directory -j"$JOBS" "${vars[@]}" "$@"
}

# for mk, where a build only has to show that the code compiles
unoptimized=(PG_CXXFLAGS='-O0 -g0' PG_CPPFLAGS=-U_FORTIFY_SOURCE)

# pg --bindir
pg() { "$PG_CONFIG" "$@"; }

# names FILE…: of those that exist, without folder and ending
names() { for f in "$@"; do [ ! -e "$f" ] || { f=${f##*/} && say "${f%.*}"; }; done; }

# What clang-format lays out and clang-tidy finds differs between their versions; this one's word counts.
CLANG_VERSION=14
our_clang() { "$1" --version 2>/dev/null | grep -q "version $CLANG_VERSION\."; }

# verdict NAME FINDINGS: says whether there are any, and remembers it in "failed"
failed=0
verdict() {
	if [ -z "$2" ]; then say "ok $1"; else say "not ok $1" && printf '%s\n' "$2" | sed 's/^/    /' && failed=1; fi
}
