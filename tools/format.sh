#!/usr/bin/env bash
# format.sh: lays out all C++ of src/, cluster/, cli/, test/ and bench/client/ as .clang-format says.
. "$(dirname "$0")/env.sh"
cd "$TOP"
for d in src cluster cli test bench/client; do
	[ ! -d "$d" ] || find "$d" -type f \( -name '*.h' -o -name '*.cpp' \) -print0
done | xargs -0 -r clang-format -i
