#!/usr/bin/env bash
# release.sh: builds all that a release publishes into build/release, with SHA256SUMS. Needs Debian on x86-64, and micromamba.
#
# PG_MAJOR=18, or "15 18", chooses among the versions of PostgreSQL. Objects and each step's output stay in build/release-work.
# "test/package/run.sh release" installs the files on fresh systems.
read -ra majors <<<"${PG_MAJOR:-15 16 17 18 19}"
unset PG_MAJOR PG_CONFIG # this machine's server only lends its PGXS
. "$(dirname "$0")/env.sh"
shopt -s inherit_errexit
cd "$TOP"
. tools/release/toolchain.sh
. tools/release/formats.sh
. tools/release/extension.sh
. tools/release/program.sh
. tools/release/libraries.sh

[ "$(uname -m)" = x86_64 ] || die "a release is built on x86-64 only; \"make deb\" builds for this machine"
for major in "${majors[@]}"; do tools/postgresql.sh "$major" >/dev/null; done
tools/need.sh release

IFS=- read -r version revision < <(sed -nE '1s/^queen \((.*)\).*/\1/p' debian/changelog)
SOURCE_DATE_EPOCH=$(date -d "$(sed -n 's/^ -- .*>  //p' debian/changelog | head -n 1)" +%s)
export SOURCE_DATE_EPOCH
work=$TOP/build/release-work
out=$work/out # so that build/release is never half a release
rm -rf "$out" build/release
mkdir -p "$out"

# step WHAT COMMAND…: shows its output only if it fails. Not "COMMAND || …", which would turn off "set -e" inside it.
step() {
	local log=$work/${1// /_}.log
	say "release.sh: $1"
	(
		trap '[ $? = 0 ] || { tail -n 40 "$log" && say "release.sh: failed: see ${log#"$TOP"/}"; } >&3' EXIT
		"${@:2}"
	) 3>&2 >"$log" 2>&1 </dev/null
}

prepare_toolchain
step "the workflow" "$conda/bin/actionlint" .github/workflows/release.yml
step "the wheel" pack_python
step "the gem" pack_ruby
step "the npm archive" pack_node
step "the library for Go" pack_go
for major in "${majors[@]}"; do
	step "the extensions for PostgreSQL $major" build_extension "$major"
	step "their packages" pack_extension "$major"
done
step "the program" build_program
step "its packages" pack_program
step "its source" pack_source
cp tools/image/Dockerfile "$out"
for file in entrypoint.sh postgres pg_ctl; do cp "tools/image/$file" "$out/image-$file"; done

(cd "$out" && sha256sum -- *) >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" "$out"
mv "$out" build/release
say "release.sh: build/release has"
find build/release -type f -printf '  %f\n' | sort
