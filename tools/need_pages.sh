#!/usr/bin/env bash
# need_pages.sh: installs into build/npm-pages what tests and lints the pages. The program itself needs nothing of npm.
. "$(dirname "$0")/env.sh"

mkdir -p "$TOP/build/npm-pages"
cd "$TOP/build/npm-pages"
exec 9>lock && flock 9 # suites may run side by side
! cmp -s "$TOP/tools/pinned/npm-pages/package-lock.json" installed || exit 0
install_pinned npm-pages
cp package-lock.json installed
