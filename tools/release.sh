#!/usr/bin/env bash
# release.sh: what must pass before a release, beyond CI. It takes hours, and needs root for the fresh systems.
# PARTS="17 packages" selects from:
#
#   15 16 17 18 19   every suite that depends on the server; newer versions restore the dumps of older ones (tools/versions.sh)
#   tidy             clang-tidy, with a deeper analysis than in CI
#   assert           make check-assert
#   states           half-equipped machines (tools/states.sh)
#   packages         the package, upgrades, the archive and git (test/package/run.sh)
#   readme           README.md typed on a fresh system (test/docs/typed.sh)
#
# The output is that of tools/parts.sh. A part that cannot run here has failed.
. "$(dirname "$0")/env.sh"
cd "$TOP"
. tools/parts.sh

known="15 16 17 18 19 tidy assert states packages readme"
for name in ${PARTS:-}; do [[ " $known " == *" $name "* ]] || die "no such part: $name; there are: $known"; done
chosen=${PARTS:-$known}

# What narrows a run down must not reach the parts, nor the choice of this machine's server.
unset PARTS SUITES TESTS WITHOUT MAKEFLAGS MFLAGS MAKELEVEL PG_CONFIG PG_MAJOR
export CI=true # installs the languages of all examples
dumps=build/versions/dumps
rm -rf "$dumps"
[ "$(id -u)" != 0 ] || tools/need.sh versions || true # the parts report what is missing

for name in $known; do
	[[ " $chosen " == *" $name "* ]] || continue
	case $name in
		tidy) part "clang-tidy" env SUITES=tidy tools/check.sh ;;
		assert) part "a server with assertions" make --no-print-directory check-assert ;;
		states) part "half-equipped machines" tools/states.sh ;;
		packages) part "packages, upgrades, archive, git" test/package/run.sh all ;;
		readme) part "the README, typed" test/docs/typed.sh ;;
		*) part "PostgreSQL $name" env QUEEN_DUMPS="$dumps" tools/versions.sh "$name" ;;
	esac
done
parts_report
