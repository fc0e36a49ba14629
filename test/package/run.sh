#!/usr/bin/env bash
# run.sh [PART…]: installs queen on fresh systems as its users do, each without a checkout. Root only; "package" if no part is named.
#
#   package   the Debian package: install, configure, the main job, remove
#   upgrade   the package of version 1.0 is replaced by this one with queues in use, preloaded and not
#   archive   the PGXN archive, by pgxnclient
#   git       git clone, make, sudo make install
#   all       these four;  --ci: what CI runs, which is the first
#
# SUITE=trixie and the like: another Debian than this machine's, for archive and git. Prints "ok …" and "not ok …"; the last
# line is "N passed, N failed". Where no fresh system can be made it says SKIPPED and why, which is no failure.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"
. test/package/fresh.sh

parts=("$@")
[ ${#parts[@]} -gt 0 ] && [ "${parts[*]}" != --ci ] || parts=(package)
[ "${parts[*]}" != all ] || parts=(package upgrade archive git)
log=$(mktemp)
trap 'remove_systems; rm -f "$log"' EXIT

# checked NAME COMMAND…: a step on this machine
checked() {
	local name=$1 out
	shift
	if out=$("$@" 2>&1); then say "ok $name"; else say "not ok $name" && tail -n 40 <<<"$out" | cut -c 1-200 | sed 's/^/    /' && return 1; fi
}

# put FILE…: into the system, with the scripts of this directory
put() {
	mkdir -p "$system/srv/test"
	cp test/package/*.* "$system/srv/test/"
	[ $# = 0 ] || cp "$@" "$system/srv/"
	chmod -R a+rX "$system/srv"
}

# the newest version's, without debug information
package_in() { find "$1" -name 'postgresql-*-queen_*.deb' | sort -V | tail -n 1; }

part_package() {
	checked "make deb" tools/deb.sh || return 0
	if tools/need.sh lintian; then
		checked "lintian finds no error" lintian --fail-on error --allow-root build/deb/*.changes || true
	else
		say "SKIPPED lintian: it cannot be installed"
	fi
	local deb
	deb=$(package_in build/deb)
	make_system
	put "$deb"
	download "/srv/${deb##*/}"
	offline "/srv/test/package.sh /srv/${deb##*/}"
}

# The package of version 1.0, of the files of its release and today's debian/
old_release=154046b
build_old() {
	local old=$1
	mkdir -p "$old/examples" && git archive "$old_release" | tar -x -C "$old" && cp -R debian "$old/" && cp tools/deb.sh "$old/tools/" &&
		sed -i '1,/^ -- /d' "$old/debian/changelog" && "$old/tools/deb.sh"
}

part_upgrade() {
	local deb old_deb
	if ! git cat-file -e "$old_release^{commit}" 2>/dev/null; then
		say "SKIPPED upgrade: this checkout has no commit $old_release"
		return
	fi
	checked "make deb of 1.0" build_old "$systems/old" || return 0
	[ -n "$(package_in build/deb)" ] || checked "make deb" tools/deb.sh || return 0
	deb=$(package_in build/deb) old_deb=$(package_in "$systems/old/build/deb")
	make_system
	put "$deb" "$old_deb"
	download "/srv/${old_deb##*/}" python3-psycopg2
	offline "/srv/test/upgrade.sh /srv/${old_deb##*/} /srv/${deb##*/}"
}

# with_compiler PACKAGE…: a system that has what the documents want for a build, and a server
with_compiler() {
	make_system
	online "apt-get -y -q --no-install-recommends install g++ make libzstd-dev libxxhash-dev libpq-dev sudo postgresql-common $* &&
		v=\$(/usr/share/postgresql-common/supported-versions | tail -n 1) &&
		apt-get -y -q --no-install-recommends install postgresql-\$v postgresql-server-dev-\$v" >"$system/root/apt.log" 2>&1 ||
		{ cat "$system/root/apt.log"; die "cannot install a compiler and a server"; }
}

part_archive() {
	checked "make dist" tools/dist.sh || return 0
	with_compiler pgxnclient
	local archive
	archive=$(find build -maxdepth 1 -name 'queen-*.zip' | sort -V | tail -n 1)
	put "$archive"
	offline "/srv/test/source.sh archive /srv/${archive##*/}"
}

part_git() {
	with_compiler
	git clone -q --bare --no-hardlinks "$TOP" "$system/srv/queen.git"
	put
	offline "/srv/test/source.sh git file:///srv/queen.git"
}

for part in "${parts[@]}"; do
	case $part in package | upgrade | archive | git) ;; *) die "no such part: $part" ;; esac
	say "# ---- $part"
	if ! reason=$(tools/fresh.sh --possible --suite="$suite" 2>&1); then
		say "SKIPPED $part: $reason"
		continue
	fi
	"part_$part" 2>&1 | tee -a "$log" || say "not ok $part ended early" | tee -a "$log"
done

passed=$(grep -c '^ok ' "$log" || true) failures=$(grep -c '^not ok ' "$log" || true)
say "$passed passed, $failures failed"
[ "$failures" = 0 ]
