#!/usr/bin/env bash
# go.sh [test|test-oldest|lint|package]: the library for Go. All but lint run inside tools/with_server.sh.
#
#   test         the tests and examples of clients/go with the newest Go and the race detector, and the manual's pages on Go
#   test-oldest  those of clients/go with the Go that its go.mod names, which comes from the module proxy
#   lint         gofmt, go vet and staticcheck, in each module of the checkout
#   package      the library from a release's file and from a git URL, each in a new module outside the checkout
#
# TESTS="Codec WorkTx" runs only the tests whose names contain these.
. "$(dirname "$0")/../../tools/env.sh"
cd "$TOP"

action=${1:-test}
case $action in
	test | test-oldest | package) [ -n "${QUEEN_SERVER_PID:-}" ] || die "run it inside tools/with_server.sh" ;;
	lint) ;;
	*) die "usage: test/clients/go.sh [test|test-oldest|lint|package]" ;;
esac
if ! bin=$(tools/need_go.sh); then
	[ -z "${CI:-}" ] || die "Go cannot be installed"
	say "ok go $action # SKIP not available: Go"
	exit 0
fi
# With -race everywhere, all suites share one build of the standard library and of pgx.
export PATH=$bin:$PATH GOFLAGS='-race -buildvcs=false' GOTOOLCHAIN=local GOWORK=off GORACE=halt_on_error=1
unset GOROOT DATABASE_URL
module=pg-queen.internal/queen
limit=${PG_TEST_TIMEOUT_DEFAULT:-180}
scratch=$(mktemp -d)
trap 'chmod -R u+w "$scratch"; rm -rf "$scratch"' EXIT

# check TITLE COMMAND…
check() {
	local findings=
	"${@:2}" >"$scratch/log" 2>&1 & # in a condition, set -e would not apply to it
	wait $! || findings=$(tail -n 60 "$scratch/log" && say "it has failed")
	verdict "go: $1" "$findings"
}

# run_tests LABEL: most tests wait for the server, so more run at once than there are cores
run_tests() {
	local folder status only=${TESTS:-}
	for folder in clients/go clients/go/otelqueen; do
		status=0
		go -C "$folder" test -v -vet=off -count=1 -parallel=8 -timeout="$((3 * limit))s" -run="${only// /|}" ./... >"$scratch/log" 2>&1 || status=$?
		sed -n "s/^--- PASS: \([^ ]*\).*/ok $1: \1/p" "$scratch/log"
		[ "$status" = 0 ] || verdict "$1: $folder" "$(grep -vE '^ *(=== (RUN|PAUSE|CONT)|--- PASS)' "$scratch/log" | head -n 300; say "it has failed")"
	done
}

lint() {
	local staticcheck folder
	copy_checkout "$scratch/checkout" # for the list of the project's files
	mapfile -t files < <(find "$scratch/checkout" -name '*.go' -printf '%P\n')
	verdict "go: gofmt" "$(gofmt -l "${files[@]}" 2>&1 || true)"
	staticcheck=$(GOFLAGS=-buildvcs=false go -C tools/pinned/go-lint tool -n staticcheck)
	for folder in $(find "$scratch/checkout" -name go.mod ! -path '*/tools/pinned/*' -printf '%P\n' | xargs dirname | sort); do
		check "go vet in $folder" go -C "$folder" vet ./...
		check "staticcheck in $folder" env -C "$folder" "$staticcheck" ./...
	done
	for folder in clients/go clients/go/otelqueen; do check "$folder/go.mod is tidy" go -C "$folder" mod tidy -diff; done
}

# readme FENCE: the README's first block with this fence
readme() { awk -v fence="\`\`\`$1" '/^```/ { if (inside) exit; inside = $0 == fence; next } inside' "$TOP/clients/go/README.md"; }

# use_library NAME LIBRARY OTELQUEEN: in a new module, with these replacements
use_library() {
	mkdir "$scratch/$1" && cd "$scratch/$1"
	readme go >main.go
	go mod init example.com/shop
	go mod edit -replace "$module=$2"
	go mod tidy
	test -f "$(go list -m -f '{{.Dir}}' "$module")/LICENSE"
	! grep opentelemetry go.mod || die "the library needs OpenTelemetry"
	run_example "$1"

	printf 'package main\n\nimport (\n\t_ "%s"\n\t_ "%s"\n)\n' "$module"/{otelqueen,queentest} >more.go
	go mod edit -replace "$module/otelqueen=$3"
	go mod tidy
	run_example "$1_traced"
}

# run_example DATABASE
run_example() {
	go build -o shop .
	psql -qX -c "CREATE DATABASE $1" && psql -qX -d "$1" -c 'CREATE EXTENSION queen'
	PGDATABASE=$1 timeout "$limit" ./shop >printed
	[ -s printed ] || die "the example has printed nothing"
	diff <(readme text) printed
}

from_file() {
	local work=$scratch out=$scratch version=0
	export SOURCE_DATE_EPOCH=0
	. tools/release/formats.sh
	. tools/release/libraries.sh
	pack_go
	tar -C "$scratch" -xf "$out/queen-go-$version.tar.gz"
	use_library from_file "../queen-go-$version"{,/otelqueen}
}

# git turns each URL of that host into a local path, so this needs no network.
from_git() {
	local commit host=git.example.com
	copy_checkout "$scratch/queen.git"
	cd "$scratch/queen.git"
	git init --quiet && git add --all
	git -c user.name=test -c user.email=test@example.com commit --quiet --message=test
	commit=$(git rev-parse HEAD)
	# The machine's modules serve as a proxy, so that this one-off version stays out of them.
	go -C clients/go/otelqueen mod download
	GOPROXY=file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)
	export GOPROXY GOMODCACHE=$scratch/modules GOPRIVATE=$host GIT_ALLOW_PROTOCOL=file:https \
		GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$scratch/.insteadOf" GIT_CONFIG_VALUE_0=https://$host/
	use_library from_git "$host/queen.git/clients/go"{,/otelqueen}"@$commit"
}

case $action in
	test)
		run_tests go
		[ -n "${TESTS:-}" ] || test/docs/examples.py --suite go || failed=1
		;;
	test-oldest) GOTOOLCHAIN=go$(sed -n 's/^go //p' clients/go/go.mod) GOFLAGS=-buildvcs=false run_tests "go, oldest" ;;
	lint) lint ;;
	package)
		check "the README's example runs with a release's file" from_file
		check "the README's example runs with a git URL" from_git
		;;
esac
exit "$failed"
