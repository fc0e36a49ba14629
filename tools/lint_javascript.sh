#!/usr/bin/env bash
# lint_javascript.sh: ESLint on the files that eslint.config.js names. Prints "ok eslint" or "not ok eslint" with what was found.
. "$(dirname "$0")/env.sh"
cd "$TOP"

tools/need_npm.sh
export NODE_PATH=$TOP/build/npm/node_modules
verdict eslint "$("$NODE_PATH/.bin/eslint" --max-warnings 0 cli test/cli test/compatibility test/docs test/failover test/orders test/steps 2>&1 || say "eslint has failed")"
exit "$failed"
