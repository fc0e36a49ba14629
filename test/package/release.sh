# release.sh: the parts of run.sh that test the files of "make release"; to be sourced by it.
# shellcheck shell=bash disable=SC2154 # run.sh's variables

declare -A debian_of=([15]=bookworm [17]=trixie [18]=sid [19]=experimental)
release=$srv/release

# get_release: into /srv/release, once
get_release() {
	[ ! -d "$release" ] || return 0
	[ -n "${RELEASE:-}" ] || tools/release.sh || return
	cp -R "${RELEASE:-build/release}" "$release" && cp docs/guide/installation.md "$srv/"
}
majors() { find "$release" -name 'postgresql-*-queen_*.deb' -printf '%f\n' | cut -d - -f 2 | sort; }
# debians MAJOR…: says SKIPPED for those that the release lacks, and sets chosen to the others
debians() {
	chosen=()
	for major; do
		if majors | grep -x "$major" >/dev/null; then chosen+=("$major"); else say "SKIPPED, not available: a release for PostgreSQL $major"; fi
	done
}

test_release_files() { get_release && tools/need.sh release lintian && test/package/release_files.sh "$release"; }

# Debian has the newest minor version, and conda-forge the oldest. Neither has every major version.
test_release_regress() {
	local major status=0
	get_release || return
	mkdir -p "$srv/regress" && cp -RL test/{sql,expected,regress.schedule,regress.conf,hotlist.conf} "$srv/regress" && chmod 755 "$work" || return
	for major in $(majors); do
		if tools/postgresql.sh "$major" "$work/conda"; then
			RUN_USER=$(tools/as_user.sh --name) "$srv/test/release_regress.sh" "$work/conda/bin" || status=1
		elif [ $? != 77 ]; then
			say "not ok conda-forge's PostgreSQL $major installs"
		fi
		rm -rf "$work/conda"
		[ -z "${debian_of[$major]:-}" ] || suite=${debian_of[$major]} on_fresh_system "postgresql-$major" \
			"/srv/test/release_regress.sh /usr/lib/postgresql/$major/bin" || status=1
	done
	return "$status"
}

test_release_image() {
	get_release && debians 18 || return
	[ ${#chosen[@]} = 0 ] || suite=sid on_fresh_system "postgresql-18 skopeo umoci libcurl4 libmicrohttpd12" /srv/test/release_image.sh
}

# release_on_debians PACKAGES SCRIPT MAJOR…: on the Debian of each, with the release's packages and those downloaded
release_on_debians() {
	local major status=0
	get_release && debians "${@:3}" || return
	for major in "${chosen[@]}"; do
		suite=${debian_of[$major]} on_fresh_system "$1 && $install --install-recommends --download-only \
			/srv/release/postgresql-$major-queen_*.deb /srv/release/queen-cli_*.deb" "/srv/test/$2 $major" || status=1
	done
	return "$status"
}
test_release_program() { release_on_debians "libpq5 libcurl4 libmicrohttpd12 bzip2 xz-utils zstd" release_program.sh 15 17 18; }
test_release_start() { release_on_debians "sudo curl" release_start.sh 15 17; }

test_release_old_libraries() {
	local system status=0
	get_release && tools/need.sh test || return
	for system in rhel-9 ubuntu-22.04; do test/package/release_old_libraries.sh "$release" "$system" || status=1; done
	return "$status"
}

test_release_source() { get_release && test/package/release_source.sh "$release"; }

test_release_dockerfile() {
	local user
	get_release && debians 17 || return
	[ ${#chosen[@]} = 0 ] || for user in root postgres; do
		BASE_USER=$user /usr/bin/python3 -B test/package/dockerfile.py "$release" trixie 17 || return
	done
}
