#!/usr/bin/env bash
# deb.sh [NN…]: makes the Debian packages postgresql-NN-queen of the files as they are here, one for each PostgreSQL from 15 on
# whose server headers are installed, and queen-cli, and leaves them in build/deb. What the build needs is installed with apt first.
# Arguments choose among the versions. DEB_BUILD_OPTIONS=noopt saves time.
. "$(dirname "$0")/env.sh"
cd "$TOP"

out=$TOP/build/deb
work=$out/built/queen
rm -rf "$out"
mkdir -p "$work"
tar -c --exclude=./build --exclude=./.git --exclude=./.queen . | tar -x -C "$work" # a copy, because the build writes into debian/

# ---- what it needs: debian/control says it ----

complete() { command -v dpkg-checkbuilddeps >/dev/null && (cd "$work" && dpkg-checkbuilddeps 2>/dev/null); }
if ! complete; then
	root=()
	if [ "$(id -u)" != 0 ]; then
		root=(sudo -n)
		if ! sudo -n true 2>/dev/null; then
			say "deb.sh: packages are missing, and neither root nor a sudo without a password is at hand. Install them with:"
			say
			say "  apt-get build-dep --no-install-recommends $TOP"
			exit 1
		fi
	fi
	say "deb.sh: installing what debian/control needs"
	apt() { "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -y -q -o DPkg::Lock::Timeout=600 "$@" </dev/null; }
	{ apt update && apt build-dep --no-install-recommends "$work"; } >"$out/apt.log" 2>&1 ||
		{ cat "$out/apt.log" >&2; die "failed: apt-get build-dep"; }
fi

# ---- the build ----

versions=()
for config in /usr/lib/postgresql/*/bin/pg_config; do
	v=${config#/usr/lib/postgresql/} v=${v%%/*}
	[ $# = 0 ] || [[ " $* " == *" $v "* ]] || continue
	if [ -x "$config" ] && [ "$v" -ge 15 ] && [ -f "$("$config" --includedir-server)/postgres.h" ]; then versions+=("$v"); fi
done
[ ${#versions[@]} -gt 0 ] || die "no server headers of PostgreSQL ${*:-15 or newer}: install postgresql-server-dev-NN"

say "deb.sh: building for PostgreSQL ${versions[*]}"
(
	unset PG_CONFIG PG_MAJOR MAKEFLAGS MFLAGS MAKELEVEL
	export PG_SUPPORTED_VERSIONS="${versions[*]}"
	cd "$work"
	pg_buildext updatecontrol
	dpkg-buildpackage --build=binary --no-sign --jobs="$JOBS"
) >"$out/build.log" 2>&1 || { tail -n 40 "$out/build.log" >&2; die "the build failed: see build/deb/build.log"; }
mv "$out"/built/*.* "$out/"
rm -rf "$out/built"

say "deb.sh: to install one of them, as root:"
for v in "${versions[@]}"; do
	for f in "build/deb/postgresql-$v-queen_"*.deb; do say "  apt install ./$f"; done
done
say "and the program, on any machine:"
for f in build/deb/queen-cli_*.deb; do say "  apt install ./$f"; done
say "Then try it with \"queen dev\", or see docs/reference/installation.md"
