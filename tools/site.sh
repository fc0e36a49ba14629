#!/usr/bin/env bash
# site.sh [--serve]: builds the manual into build/site, which any web server can serve. --serve shows it on PORT (8000) of this
# machine instead, and rebuilds it when a page changes.
. "$(dirname "$0")/env.sh"
cd "$TOP"

mkdocs() { LC_ALL=C.UTF-8 /usr/bin/python3 -B -I -m mkdocs "$@" --config-file tools/site/mkdocs.yml; }
if [ "${1:-}" = --serve ]; then
	mkdocs serve --dev-addr "127.0.0.1:${PORT:-8000}"
else
	mkdocs build --strict
	say "The manual is in build/site. Its search needs a web server: try \"make docs SERVE=1\"."
fi
