#!/usr/bin/env bash
# postgresql.sh MAJOR [DIR]: the oldest PostgreSQL of a major version that a release supports. Needs micromamba, but not root.
#
# With DIR, conda-forge's server is installed there; the status is 77 if it has none.
# Without, prints a folder in QUEEN_CACHE that has the headers in include/ and include/server/, and bin/postgres, which is only
# good for reading its symbols. A version that is not released yet comes from Debian experimental.
. "$(dirname "$0")/env.sh"

# Raising one of these raises what the release's packages require: see docs/reference/installation.md.
# 15.1 lacks XACT_FLAGS_PIPELINING, and 15.2 crashes on the test json_text's malformed JSON, even without queen.
declare -A oldest=([15]=15.3 [16]=16.0 [17]=17.0 [18]=18.0 [19]=experimental)
major=${1:-none}
version=${oldest[$major]:-}
[ -n "$version" ] || die "no such version of PostgreSQL: $major"

conda() { micromamba create -y -q -p "$1" --override-channels -c conda-forge {postgresql,libpq}="=$version" "${@:2}" >&2; }

if [ $# -gt 1 ]; then
	[ "$version" != experimental ] || exit 77
	conda "$2"
	exit
fi

kept=$CACHE/postgresql-$major-$version
if [ ! -d "$kept" ]; then
	mkdir -p "$CACHE"
	work=$(mktemp -d "$kept.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	mkdir -p "$work"/new/{bin,include}
	if [ "$version" = experimental ]; then
		unpack_from experimental "$work" '^$' "postgresql-$major" "postgresql-server-dev-$major" libpq-dev >&2
		cp -R "$work"/usr/include/postgresql/{*.h,"$major/server"} "$work/new/include"
		cp "$work/usr/lib/postgresql/$major/bin/postgres" "$work/new/bin"
	else
		conda "$work/conda" --no-deps
		cp -RL "$work"/conda/include/{*.h,server} "$work/new/include"
		cp "$work/conda/bin/postgres" "$work/new/bin"
	fi
	# Configured for a libc that has strlcpy, port.h would not declare the server's own.
	sed -i -E 's/^(#define HAVE_DECL_STRL(CPY|CAT)) 1/\1 0/' "$work/new/include/server/pg_config.h"
	mv -T "$work/new" "$kept"
fi
say "$kept"
