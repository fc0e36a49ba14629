#!/usr/bin/env bash
# need_pinned.sh NAME: installs the npm packages of tools/pinned/NAME into build/NAME.
. "$(dirname "$0")/env.sh"

mkdir -p "$TOP/build/$1"
cd "$TOP/build/$1"
exec 9>lock && flock 9 # suites may run side by side
! cmp -s "$TOP/tools/pinned/$1/package-lock.json" installed || exit 0
install_pinned "$1"
cp package-lock.json installed
