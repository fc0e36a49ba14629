#!/usr/bin/env bash
# demo.sh: a real event file through a queue; "make demo" runs it on a private server. demo.sh --help tells the rest.
set -euo pipefail

case ${1:-} in
	-h | --help) exec cat "$(dirname "$0")/README.md" ;;
	'') ;;
	*) echo "usage: [INPUT=file] [KEY=path|column] [RATE=events/s] [UI=1] make demo   (demo/demo.sh --help)" >&2 && exit 2 ;;
esac
[ -n "${PGHOST:-}" ] || { echo "demo.sh: no server named by PGHOST; \"make demo\" starts one" >&2 && exit 2; }

# Debian's python3, because the package python3-psycopg2 is for no other
/usr/bin/python3 -B "$(dirname "$0")/run.py"

if [ "${UI:-0}" = 0 ]; then
	printf '\nThis server is removed now. To look at the result in a browser, beside a live load of jobs, failures and timers:\n\n'
	printf '    make demo UI=1\n'
	exit
fi
cat <<END

The server keeps running until Ctrl-C, with the live load of a small shop. Things to try in the pages:
the mail of order 4711 has died, a partition of the orders is blocked, and nobody works on the invoices.
Or, in another terminal:

    export PGHOST=${PGHOST@Q} PGUSER=$PGUSER PGDATABASE=$PGDATABASE PATH=$(printf %q "${QUEEN_PROGRAM%/*}"):\$PATH
    queen status

END
exec "$(dirname "$0")/live.sh" queen ui
