#!/usr/bin/env bash
# need_npm.sh: installs into build/npm what the Node library, the examples and ESLint need of npm, and compiles the library in
# build/node. Scripts in the checkout then find pg-queen by themselves; for all else, NODE_PATH=build/npm/node_modules.
# Prisma is left out before Node 20.19. Exits with 3 if npm cannot get the packages.
. "$(dirname "$0")/env.sh"

command -v npm >/dev/null || die "npm is not installed"
mkdir -p "$TOP/build/npm" "$TOP/build/node"
cd "$TOP/build/npm"
exec 9>lock && flock 9 # suites may run side by side

prisma=omit
if printf '%s\n' v20.19 "$(node --version)" | sort -VC; then prisma=include; fi
wanted="$prisma $(cat "$TOP"/tools/pinned/npm/* | sha256sum)"

if [ "$(cat installed 2>/dev/null)" != "$wanted" ]; then
	rm -f installed node_modules/pg-queen
	install_pinned npm "--$prisma=dev" || exit 3
	say "$wanted" >installed
fi
[ -L node_modules/pg-queen ] || ln -s ../../node node_modules/pg-queen

# A copy, so that the compiler finds the packages without a node_modules in the checkout.
cd ../node
[ -L node_modules ] || ln -s ../npm/node_modules node_modules
library=$TOP/clients/node
digest=$(cd "$library" && find src package.json tsconfig.json -type f | sort | xargs sha256sum | sha256sum)
if [ "$(cat compiled 2>/dev/null)" != "$digest" ]; then
	rm -rf compiled src dist
	cp -r "$library"/{src,package.json,tsconfig.json} .
	node_modules/.bin/tsc >&2
	say "$digest" >compiled
fi
