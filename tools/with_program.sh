#!/usr/bin/env bash
# with_program.sh COMMAND…: builds the program queen, and runs COMMAND with it in PATH and named by QUEEN_PROGRAM.
#
# It is built without optimisation, to save time, in a folder of its own. With CLI_CXXFLAGS=-O2 it is the
# program that "make" builds. CLI_CXX names another compiler than the extension's.
. "$(dirname "$0")/env.sh"

folder=build/cli
case ${CLI_CXXFLAGS:-} in
	'') folder+=-quick ;;
	*sanitize*) folder+=-sanitized ;;
esac
mkdir -p "$TOP/$folder"
exec 9<"$TOP/$folder" && flock 9 # suites run side by side
[ -e "$TOP/$folder/queen" ] || say "Compiling the program queen …" >&2
CXX=${CLI_CXX:-${CXX:-g++}} mk -s -C "$TOP/cli" "BUILD=../$folder" "CLI_CXXFLAGS=${CLI_CXXFLAGS:--O0 -D_GLIBCXX_ASSERTIONS}" >&2
export QUEEN_PROGRAM=$TOP/$folder/queen PATH=$TOP/$folder:$PATH
exec "$@" 9<&-
