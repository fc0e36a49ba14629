#!/usr/bin/env bash
# lives.sh BENCHMARK: gets what a benchmark of bench/lives needs, and runs it. The top of each module there has its method.
#
#   REPS                   rounds; 5, or 3 where they are long
#   SCALE=1                multiplies the numbers of messages and partitions. The bars are for 1
#   ONLY=regex, ROWS=regex only the sides, or the workloads, whose name matches
#   RATE=20                working_jobs: jobs a second
#   AGE=5, SECONDS_EACH=5  retention: for how many seconds events are kept, and a round lasts
#   SECONDS_EACH=3         worker_costs: how long a turn of a stream lasts
#   SECONDS_EACH=15        river: the same. Its ROWS are single, backlog and defaults, and take under 5 minutes together
#   SECONDS_EACH=0.5       interfaces: the library's processor time in a turn. ONLY picks interfaces, and ROWS features
#   IN_TRANSACTION=1       river: each single job is sent in a transaction of the caller's
#   PARTS=regex            handlers: only these of cost, latency, idle and memory; flows: of children, steps, size, snapshot and latency;
#                          steps: of cost and calls; results: of backlog, chord and get
#   PGMQ=dir               pgmq's sources. Without them, pgmq is left out
#   PEERS=dir              a directory whose node_modules take precedence over tools/pinned/npm-bench
#   NODE, PYTHON, RUBY     the interpreters. Node must be 22.18 or later; Python needs psycopg with its pool, psycopg2, SQLAlchemy,
#                          Django 6, Celery and redis. By default, these two come from conda-forge if there is micromamba
#   a quick look: BENCHES=lives REPS=1 SCALE=0.1 make bench
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

# interpreter PROGRAM [NAME]
interpreter() {
	local bin
	if command -v micromamba >/dev/null; then bin=$("$top/tools/need_conda.sh" "${@:2}") && echo "$bin/$1"; else echo "$1"; fi
}

use_packages() {
	"$top/tools/need_pinned.sh" npm-bench
	export NODE_PATH=${PEERS:+$PEERS/node_modules:}$top/build/npm-bench/node_modules
	export WEBHOOKS=$top/build/npm-bench/node_modules/@octokit/webhooks-examples/api.github.com/index.json
}

# use_node PEER…
use_node() {
	local package
	NODE=${NODE:-$(interpreter node npm-bench)}
	if ! printf '%s\n' v22.18 "$("$NODE" --version)" | sort -VC; then
		echo "Skipped: the peers need Node 22.18 or later. Set NODE, or install micromamba to get it from conda-forge."
		exit
	fi
	"$top/tools/need_npm.sh"
	use_packages
	versions+=", Node $("$NODE" --version)"
	for package in "$@"; do
		versions+=", $package $("$NODE" -p 'require(process.env.NODE_PATH.split(":").map((dir) => path.join(dir, process.argv[1]))
			.find(fs.existsSync)).version' "$package/package.json")"
	done
}

use_river() {
	local go
	go=$("$top/tools/need_go.sh")/go
	export RIVER_BENCH=$dir/river
	GOFLAGS=-buildvcs=false "$go" -C "$top/bench/river" build -o "$RIVER_BENCH" # never with a caller's -race
	versions+=", $("$go" env GOVERSION), River $("$go" -C "$top/bench/river" list -m -f '{{.Version}}' github.com/riverqueue/river)"
}

celery_version() { "$python" -Ic 'import celery; print("Celery", celery.__version__)'; }
django_version() { "$python" -Ic 'import django; print("Django", django.__version__)'; }
rails_version() { "$RUBY" -r rails/version -e 'puts "Rails #{Rails.version}"'; }
redis_version() { redis-cli --version | sed 's/redis-cli/Redis/'; }

python=${PYTHON:-$(interpreter python3)}
versions="PostgreSQL $(answer "SELECT split_part(current_setting('server_version'), ' ', 1)")"
has_ruby=${RUBY:-}
export NODE RUBY=${RUBY:-ruby}

case ${1:-} in
	worker_costs)
		use_node bullmq
		versions+=", $(redis_version), $("$python" --version), $(celery_version)"
		;;
	interfaces)
		use_node
		[ -n "$has_ruby" ] || RUBY=$("$top/tools/need_ruby.sh") # bulk sends need Rails 7.1
		GO=$("$top/tools/need_go.sh")/go
		export GO
		versions+=", $("$python" --version), $(django_version), $(celery_version), $(rails_version), $("$GO" env GOVERSION)"
		;;
	flows) use_node bullmq pg-boss @dbos-inc/dbos-sdk ;;
	working_jobs | single_jobs | backlog)
		use_node bullmq pg-boss graphile-worker
		versions+=", $(redis_version)"
		;;&
	working_jobs) versions+=", $("$python" --version), $(celery_version)" ;;
	river) use_river ;;
	celery | results) versions+=", $(celery_version), $(redis_version)" ;;
	libraries) versions+=", $("$python" --version), $(rails_version)" ;;
	handlers | steps) versions+=", $("$python" --version), psycopg $("$python" -Ic 'import psycopg as p; print(p.__version__, f"({p.pq.__impl__})")')" ;;
	payloads) use_packages ;;&
	payloads | events | held_snapshot)
		install_peers
		versions+=", $peers"
		;;
esac
printf '%s.\n\n' "$versions"

# These would lead a library to another server than its side's.
unset DATABASE_URL REDIS_SOCKET PGHOSTADDR PGSERVICE "${!CELERY_@}"
PYTHONPATH=$top/bench PYTHONDONTWRITEBYTECODE=1 PYTHONUTF8=1 PYTHONWARNINGS=ignore C_FORCE_ROOT=1 "$python" -m lives "$@"
