#!/usr/bin/env bash
# run.sh [PART…]: installs queen on fresh systems (tools/fresh.sh) as its users do, each without a checkout.
#
#   package   the Debian package: install, configure, the main job, remove. This is the default.
#   upgrade   the package of the last release is replaced by this one with queues in use, preloaded, not, and in a cluster
#   archive   the PGXN archive, by pgxnclient
#   git       git clone, make, sudo make install
#   program   the program queen without a server: as a Debian package, and from a git URL
#   image     the steps of the Dockerfile, without Docker
#   release   the files of "make release", or of the folder RELEASE, in these parts:
#     release_files           checksums, contents, symbols and licenses
#     release_regress         each archive passes the regression tests on Debian's and on conda-forge's server
#     release_image           PostgreSQL 18 runs queen from the extension image
#     release_program         the program runs on Debian 12, 13 and unstable
#     release_old_libraries   it passes its tests with the libraries of RHEL 9 and Ubuntu 22.04, or nearly
#     release_source          it can be linked with a changed libcsv
#     release_start           the guide's first three commands, on Debian 12 and 13
#     release_dockerfile      the steps of the release's Dockerfile
#   all       all of these
#
# SUITE=trixie and the like: another Debian than this machine's, for archive, git and image. The output is that of tools/parts.sh.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"
. tools/parts.sh
unset PG_MAJOR PG_CONFIG # this machine's

read -r last_release last_commit < <(tail -n 1 sql/released/COMMITS)

release_parts=(release_{files,regress,image,program,old_libraries,source,start,dockerfile})
all=(package upgrade archive git program image "${release_parts[@]}")
case ${1:-} in '') set -- package ;; all) set -- "${all[@]}" ;; release) set -- "${release_parts[@]}" ;; esac
for name; do [[ " ${all[*]} " == *" $name "* ]] || die "no such part: $name"; done
suite=${SUITE:-$(. /etc/os-release && echo "${VERSION_CODENAME:-bookworm}")}
tools/fresh.sh --possible --suite="$suite"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
srv=$work/srv
mkdir "$srv"
cp -R test/package "$srv/test"
cp -R test/cluster "$srv/"

# on_fresh_system INSTALL COMMAND: "apt-get install INSTALL" with a network, then COMMAND without one, so its ports are its own
install="LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive apt-get -y -q --no-install-recommends install"
on_fresh_system() { tools/fresh.sh --suite="$suite" --srv="$srv" --limit=7200 --online="apt-get -q update && $install $1" "$2"; }

# make_deb CHECKOUT NAME: the package for the newest PostgreSQL goes to /srv/NAME, once; prints its path there
make_deb() {
	[ -d "$srv/$2" ] || { "$1/tools/deb.sh" >&2 && mkdir "$srv/$2" &&
		cp "$(find "$1/build/deb" -name 'postgresql-*-queen_*.deb' | sort -V | tail -n 1)" "$srv/$2/"; } || return
	say "/srv/$2/$(ls "$srv/$2")"
}

test_package() {
	local deb
	deb=$(make_deb . new) || return
	if ! tools/need.sh lintian; then
		say "SKIPPED, not available: lintian"
	elif lintian --fail-on error --allow-root build/deb/*.changes; then
		say "ok lintian finds no error"
	else
		say "not ok lintian finds no error"
	fi
	on_fresh_system "--download-only $deb" "/srv/test/package.sh $deb"
}

test_upgrade() {
	local old=$work/old new_deb old_deb
	git cat-file -e "$last_commit^{commit}" 2>/dev/null || { say "SKIPPED, not available: the commit of release $last_release" && return; }
	mkdir "$old" && git archive "$last_commit" | tar -x -C "$old" &&
		old_deb=$(make_deb "$old" old) && new_deb=$(make_deb . new) &&
		on_fresh_system "--download-only $old_deb python3-psycopg2 $(basename "${old_deb%-queen_*}")-plproxy" "/srv/test/upgrade.sh $old_deb $new_deb"
}

# what the documents want for a build, and a server
compiler="g++ make libzstd-dev liblz4-dev libxxhash-dev libpq-dev sudo postgresql-common &&
	v=\$(/usr/share/postgresql-common/supported-versions | tail -n 1) && $install postgresql-\$v postgresql-server-dev-\$v"

test_archive() {
	local archive
	tools/dist.sh && archive=$(find build -maxdepth 1 -name 'queen-*.zip' | sort -V | tail -n 1) && cp "$archive" "$srv/" &&
		on_fresh_system "pgxnclient $compiler" "/srv/test/source.sh archive /srv/${archive##*/}"
}

publish() { [ -d "$srv/queen.git" ] || git clone -q --bare --no-hardlinks "$TOP" "$srv/queen.git"; }

test_program() {
	local deb
	deb=$(make_deb . new) && cp build/deb/queen-cli_*.deb "$srv/queen-cli.deb" && publish &&
		on_fresh_system "--download-only $deb /srv/queen-cli.deb" "/srv/test/program.sh package /srv/queen-cli.deb $deb" &&
		on_fresh_system "make git && git config --global safe.directory '*' && git clone -q file:///srv/queen.git /root/queen &&
			make -C /root/queen install-cli && rm -r /root/queen" "/srv/test/program.sh git"
}

test_image() {
	local -A major_of=([bookworm]=15 [trixie]=17 [sid]=18)
	copy_checkout "$work/context" && /usr/bin/python3 -B test/package/dockerfile.py "$work/context" "$suite" "${major_of[$suite]}"
}

test_git() {
	publish && on_fresh_system "$compiler" "/srv/test/source.sh git file:///srv/queen.git"
}

. test/package/release.sh

for name; do part "$name" counted "test_$name"; done
parts_report
