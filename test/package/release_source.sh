#!/usr/bin/env bash
# release_source.sh FOLDER: the commands of the program's NOTICE link it with a changed libcsv, from the release's source alone.
. "$(dirname "$0")/check.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tar -xf "$1"/queen-cli-*.tar.gz -C "$work" && tar -xf "$1"/queen-source-*.tar.gz -C "$work" && cd "$work"/queen-source-* || exit

sed -i 's/"memory exhausted/"a changed libcsv/' libcsv/libcsv.c
check "the commands run" env CLI_CXXFLAGS=-O0 bash -ec "$(grep -E '^  (cc|make) ' ../share/doc/queen-cli/licenses/NOTICE)"
check "their program runs" queen/build/cli/queen --version
check "... and has the change" grep -q 'a changed libcsv' queen/build/cli/queen
