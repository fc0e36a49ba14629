#!/usr/bin/env bash
# need_pages.sh: installs into build/npm-pages what tests and lints the pages. The program itself needs nothing of npm.
. "$(dirname "$0")/env.sh"

mkdir -p "$TOP/build/npm-pages"
cd "$TOP/build/npm-pages"
! env -u NODE_PATH node -e 'require("playwright-core"), require("eslint"), require("@eslint/js"), require("globals")' 2>/dev/null || exit 0
npm install --prefix . --silent --no-audit --ignore-scripts playwright-core@1 eslint@9 @eslint/js@9 globals@15
