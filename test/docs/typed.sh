#!/usr/bin/env bash
# typed.sh: types README.md in order on a fresh Debian with a running server, as a user with sudo. Root only.
# "make check" runs there, too, but only builds: its tests are run elsewhere. The last line is "N passed, N failed".
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"
. tools/parts.sh
unset PG_MAJOR PG_CONFIG # this machine's

tools/fresh.sh --possible
SUITES=build counted tools/fresh.sh --user --objects --limit=7200 '. test/docs/newcomer.sh; make deb && cp build/deb/{postgresql-15-queen,queen-cli}_*.deb . && python3 test/docs/typed.py ~/shop'
