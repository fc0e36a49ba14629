#!/usr/bin/env bash
# release_files.sh FOLDER: what can be seen in a release's files without running them.
. "$(dirname "$0")/check.sh"
top=$here/../..
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$1" || exit

# runs_on_glibc VERSION FILE…
runs_on_glibc() {
	local newest
	newest=$(objdump -T "${@:2}" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
	echo "needs $newest"
	[ -n "$newest" ] && printf '%s\n' "$newest" "$1" | sort -VC
}
has_own() { nm "$1" | grep -q " t $2_decompress" && ! nm -D "$1" | grep " [^w] $2"; } # the weak ones are hooks for tracers
has_scripts() {
	local version release
	version=$(sed -nE "s/^default_version = '(.*)'/\1/p" "$top/queen.control")
	ls "$1/queen--$version.sql" || return
	while read -r release _; do
		[ "$release" = "$version" ] || ls "$1/queen--$release--$version.sql" || return
	done <"$top/sql/released/COMMITS"
}
# unpack ARCHIVE DEB RPM: into tar, deb and rpm
unpack() {
	rm -rf "${work:?}"/* && mkdir "$work"/{tar,deb,rpm} && tar -xf "$1" -C "$work/tar" && dpkg -x "$2" "$work/deb" &&
		rpm --root "$work/rpm" --install --nodeps "$PWD/$3"
}
# same FOLDER IN_DEB IN_RPM
same() { diff -r "$work"/{tar/"$1",deb/"$2"} && diff -r "$work"/{tar/"$1",rpm/"$3"}; }
# Red Hat's libraries lack some of Debian's versions of symbols.
requires_plain_libraries() { rpm -q --requires -p "$1" >"$work/requires" && grep libpq "$work/requires" && ! grep '\.so[.0-9]*([^G)]' "$work/requires"; }
# has_licenses FOLDER RPM LIBRARY…: the notice and the manual name each, and each license of the RPM's
has_licenses() {
	local name licenses
	mapfile -t licenses < <(rpm -q --queryformat '%{LICENSE}' -p "$2" | sed 's/ AND /\n/g')
	for name in "${@:3}"; do compgen -G "$work/tar/$1/*${name,,}*.copyright" || return; done
	for name in "${@:3}" "${licenses[@]}"; do
		grep -F "$name" "$work/tar/$1/NOTICE" && grep -F "$name" "$top/docs/reference/installation.md" || return
	done
}

check "SHA256SUMS has the sum of each file" diff SHA256SUMS <(find . -type f ! -name SHA256SUMS -printf '%f\n' | LC_ALL=C sort | xargs sha256sum)
check "the four libraries are there" ls pg_queen-*.whl activejob-queen-*.gem pg-queen-*.tgz queen-go-*.tar.gz
for deb in postgresql-*-queen_*.deb; do
	major=${deb#postgresql-} major=${major%%-*}
	check "$major: archive, .deb and .rpm unpack" unpack queen-*-pg"$major"-*.tar.gz "$deb" queen_"$major"-*.rpm
	check "$major: they have the same libraries" same lib "usr/lib/postgresql/$major/lib" "usr/pgsql-$major/lib"
	check "$major: and the same scripts" same share "usr/share/postgresql/$major" "usr/pgsql-$major/share"
	check "$major: among them the update from each release" has_scripts "$work/tar/share/extension"
	check "$major: no symbol is beyond glibc 2.28" runs_on_glibc 2.28 "$work"/tar/lib/queen{,_cluster}.so
	check "$major: zstd is linked in, and hidden" has_own "$work/tar/lib/queen.so" ZSTD
	check "$major: so is LZ4" has_own "$work/tar/lib/queen.so" LZ4
	check "$major: they have the same licenses" same licenses "usr/share/doc/"{"postgresql-$major-queen","queen_$major"}/licenses
	check "$major: ... of all that is linked in" has_licenses licenses queen_"$major"-*.rpm zstd LZ4 xxHash
	check "$major: the .rpm asks for nothing of Debian's" requires_plain_libraries queen_"$major"-*.rpm
done
check "the program's archive, .deb and .rpm unpack" unpack queen-cli-*.tar.gz queen-cli_*.deb queen-cli-*.rpm
check "they have the same program" same bin usr/bin usr/bin
check "none of its symbols is beyond glibc 2.34" runs_on_glibc 2.34 "$work/tar/bin/queen"
check "they have the same licenses" same share/doc/queen-cli/licenses usr/share/doc/queen-cli/licenses{,}
check "... of all that it contains" has_licenses share/doc/queen-cli/licenses queen-cli-*.rpm libcsv simdjson fmt RapidJSON Mustache xxHash
check "... and the LGPL in full" grep -q 'GNU LESSER GENERAL' "$work/tar/share/doc/queen-cli/licenses/LGPL-2.1"
check "its .rpm asks for nothing of Debian's" requires_plain_libraries queen-cli-*.rpm
check "lintian finds no error" lintian --fail-on error --allow-root ./*.deb
