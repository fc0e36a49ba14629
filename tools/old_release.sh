#!/usr/bin/env bash
# old_release.sh VERSION…: builds a release's extensions from git's history, for the server that PG_CONFIG names, and prints the
# folder that has them: the libraries in lib, the scripts and control files in extension.
# old_release.sh --cache: prints the folder in which each release that is built has a link, named by its version.
#
# The build is not optimized, has no CLI, and is kept in $CACHE. It names its libraries without $libdir, so dynamic_library_path
# can choose between them and today's: test/t/OldRelease.pm does that.
. "$(dirname "$0")/env.sh"

cache=$CACHE/releases/$PG_MAJOR-$(pg --version --configure | cksum | cut -d ' ' -f 1)
[ "${1:-}" != --cache ] || { say "$cache" && exit; }
[ $# -gt 0 ] || die "usage: tools/old_release.sh VERSION… | --cache"

# build VERSION COMMIT: in a fixed place, so that ccache can help
build() {
	local work=$cache/$2.work git=(git -C "$TOP" -c safe.directory="$TOP")
	"${git[@]}" cat-file -e "$2" 2>/dev/null || die "release $1 needs commit $2, which this checkout does not have: fetch the whole history"
	rm -rf "$work"
	mkdir -p "$work/source" "$work/result"
	"${git[@]}" archive "$2" | tar -x -C "$work/source"
	# shellcheck disable=SC2016 # the server's variable
	find "$work/source" \( -name '*.control' -o -path '*/cluster/s*' -o -name 'queen_cluster--*' \) -type f -exec sed -i 's|$libdir/||' {} +
	WERROR=0 mk -s -C "$work/source" CXXFLAGS='-O0 -fno-strict-aliasing -fwrapv' PG_CPPFLAGS=-U_FORTIFY_SOURCE install "DESTDIR=$work/installed" >&2
	mv "$work/installed$(pg --pkglibdir)" "$work/result/lib"
	mv "$work/installed$(pg --sharedir)/extension" "$work/result/extension"
	mv "$work/result" "$cache/$2"
	rm -rf "$work"
}

mkdir -p "$cache"
for version; do
	commit=$(awk -v version="$version" '$1 "" == version { print $2 }' "$TOP/sql/released/COMMITS")
	[ -n "$commit" ] || die "sql/released/COMMITS has no version $version"
	{
		flock 9
		[ -d "$cache/$commit" ] || build "$version" "$commit" 9>&-
		[ "$cache/$version" -ef "$cache/$commit" ] || ln -sfn "$commit" "$cache/$version"
	} 9>"$cache/$commit.lock"
	say "$cache/$commit"
done
