#!/usr/bin/env bash
# node.sh [test|test-oldest|lint|package]: the library for Node. All but lint run inside tools/with_server.sh.
#
#   test         clients/node/test with the newest Node, drivers and ORMs, and the examples of docs/*/node.md
#   test-oldest  the files that depend on those, with the oldest ones
#   lint         ESLint, and the compiler on test/*types.*, where wrong payloads must not compile
#   package      the package from its file and from a git URL, each in an empty project outside the checkout
#
# TESTS="jobs logs" runs only these files.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

action=${1:-test}
case $action in
	test | test-oldest | package) [ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh" ;;
	lint) ;;
	*) die "usage: test/clients/node.sh [test|test-oldest|lint|package]" ;;
esac
tools/need.sh npm >&2 || true
if ! command -v npm >/dev/null; then
	say "ok node $action # SKIP not available: npm"
	exit 0
fi
status=0
tools/need_npm.sh || status=$?
if [ "$status" = 3 ] && [ -z "${CI:-}" ]; then
	say "ok node $action # SKIP not available: the packages of npm"
	exit 0
fi
[ "$status" = 0 ] || die "the library's packages cannot be installed, or it does not compile"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/library"
tar -C clients/node -ch --exclude=./node_modules --exclude=./dist . | tar -x -C "$scratch/library"
ln -s "$TOP/build/npm/node_modules" "$scratch/library/node_modules"
[ "$action" = package ] || cp -r build/node/dist "$scratch/library"
cd "$scratch/library"
unset NODE_PATH

# check TITLE COMMAND…
check() {
	local findings=
	"${@:2}" >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	wait $! || findings=$(tail -n 40 "$scratch/log" && say "it has failed")
	verdict "node: $1" "$findings"
}

# run_files LABEL NAME…: two at a time
run_files() {
	local name files status limit=$((3 * ${PG_TEST_TIMEOUT_DEFAULT:-180}))
	read -ra files <<<"${TESTS:-${*:2}}"
	# shellcheck disable=SC2016 # the inner shell expands them
	printf '%s\n' "${files[@]}" | PYTHONPATH=$TOP/test/cluster xargs -n 1 -P 2 sh -c \
		'timeout "$0" node --test-reporter=tap "test/$1.test.js" >"$1.tap" 2>&1; echo $? >"$1.status"' "$limit"
	for name in "${files[@]}"; do
		status=$(<"$name.status")
		if [ "$status" = 0 ]; then
			sed -n "s/^ok [0-9]* - /ok $1 $name: /p" "$name.tap"
		elif [ "$status" = 124 ]; then # a worker takes the signal for a request to stop, so what fails after that misleads
			verdict "$1 $name" "$(say "it has timed out after $limit s"; grep '^ *\(not \)\?ok' "$name.tap" | tail -n 40 || true)"
		else
			verdict "$1 $name" "$({ grep -A 60 '^ *not ok' "$name.tap" || tail -n 300 "$name.tap"; } && say "it has failed")"
		fi
	done
}

# run_pinned oldest|newest NAME…: with that Node, and those drivers and ORMs
run_pinned() {
	local bin
	bin=$("$TOP/tools/need_conda.sh" "npm-$1")
	"$TOP/tools/need_pinned.sh" "npm-$1"
	ln -sfT "$TOP/build/npm-$1/node_modules" node_modules
	PATH=$bin:$PATH DO_NOT_TRACK=1 run_files "node, $1" "${@:2}"
}

# borrow NAME…: from the newest packages, beside those of build/npm
borrow() {
	"$TOP/tools/need_pinned.sh" npm-newest
	mkdir ../node_modules && ln -s "${@/#/$TOP/build/npm-newest/node_modules/}" ../node_modules
}

run_tests() {
	local all
	mapfile -t all < <(names test/*.test.js | sed 's/\.test$//')
	if command -v micromamba >/dev/null; then
		mkdir ../node_modules && ln -s "$TOP/build/npm/node_modules/axios" ../node_modules
		run_pinned newest "${all[@]}"
	else
		say "ok node, newest # SKIP not available: micromamba"
		borrow esbuild @opentelemetry drizzle-orm knex sequelize cls-hooked # unlike the other newest ORMs, these run on any Node
		run_files node "${all[@]}"
	fi
	[ -n "${TESTS:-}" ] || (cd "$TOP" && test/docs/examples.py --suite node) || failed=1
}

run_oldest() {
	if command -v micromamba >/dev/null; then
		run_pinned oldest client defaults flows jobs logs orms outages steps
	else
		say "ok node, oldest # SKIP not available: micromamba"
	fi
}

# The root's package.json stands in for the library's, with other paths.
compare_manifests() {
	node -e '
		const read = (file) => JSON.parse(fs.readFileSync(file, "utf8").replaceAll("build/node/", ""));
		const [root, own] = [read(process.argv[1]), read("package.json")];
		for (const field of Object.keys(own).filter((name) => !["keywords", "scripts", "devDependencies"].includes(name))) {
			assert.deepStrictEqual({ [field]: root[field] }, { [field]: own[field] });
		}' "$TOP/package.json"
}

# use_package NAME SOURCE: installs it into an empty project, and uses it in every way
use_package() {
	mkdir "$scratch/$1" && cd "$scratch/$1"
	say '{}' >package.json
	npm install --prefer-offline --no-audit --no-fund "$2"
	[ "$(du -sk --apparent-size node_modules/pg-queen | cut -f 1)" -lt 600 ] || die "the package has more than the library"
	[ ! -e node_modules/typescript ] || die "the package has installed its compiler"
	test -f node_modules/pg-queen/LICENSE

	awk '/^```/ { if (inside) exit; inside = /javascript/; next } inside' "$TOP/clients/node/README.md" >first.mjs
	[ "$(wc -l <first.mjs)" -le 15 ] || die "the README's first example has more than 15 lines"
	[ "$(timeout "${PG_TEST_TIMEOUT_DEFAULT:-180}" node first.mjs)" = "Hello, Ada" ]
	node -e 'assert(require("pg-queen").Queen && require("pg-queen/testing").runJobs)'
	node_modules/.bin/pg-queen --help

	cat >typed.mts <<-'END'
		import { Queen } from 'pg-queen';
		export { runJobs } from 'pg-queen/testing';
		// @ts-expect-error
		await new Queen<{ mail: string }>().enqueue('mail', 1);
	END
	"$TOP/build/npm/node_modules/.bin/tsc" --noEmit --strict --skipLibCheck --module node16 --target es2022 typed.mts
}

from_file() {
	npm pack --pack-destination "$scratch"
	use_package from-file "$scratch"/pg-queen-*.tgz
}

from_git() {
	copy_checkout "$scratch/repository"
	cd "$scratch/repository"
	git init --quiet && git add --all
	git -c user.name=test -c user.email=test@example.com commit --quiet --message=test
	use_package from-git "git+file://$scratch/repository"
}

case $action in
	test) run_tests ;;
	test-oldest) run_oldest ;;
	lint)
		check eslint node_modules/.bin/eslint --max-warnings 0 .
		typed=(test/types.ts)
		borrow drizzle-orm knex kysely sequelize typeorm
		[ ! -e node_modules/prisma ] || typed+=(test/orm-types.mts) # see tools/need_npm.sh
		check "wrong payloads do not compile" node_modules/.bin/tsc --noEmit --strict --skipLibCheck --module node16 --target es2022 "${typed[@]}"
		check "the two package.json agree" compare_manifests
		;;
	package)
		check "the packed file runs the README's example" from_file
		if command -v git >/dev/null; then
			check "a git URL runs the README's example" from_git
		else
			say "ok node: a git URL # SKIP not available: git"
		fi
		;;
esac
exit "$failed"
