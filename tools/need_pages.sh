#!/usr/bin/env bash
# need_pages.sh: installs into build/npm-pages what tests the pages. The program itself needs nothing of npm.
exec "$(dirname "$0")/need_pinned.sh" npm-pages
