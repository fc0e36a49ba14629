#!/usr/bin/env bash
# celery.sh: Celery on queen against Celery on Redis: tasks a second, from the first delay() until the last task has run.
#
#   PYTHON=python3   one that has Celery, psycopg and redis. By default conda-forge's, or Debian's without micromamba
#   TASKS=5000       how many are sent in a turn
#   AGAINST=dir      the absolute path of another checkout, whose transport takes the place of Redis, on the same server
#   REPS (3): see bench/common.sh
#   a quick look: BENCHES=celery REPS=1 TASKS=500 make bench
#
# Both are durable: queen with synchronous_commit, Redis with "appendfsync always", on the same file system and through Unix sockets.
# Each side in turn gets an empty broker, a prefork worker with a process for each core, one sender, and a warm-up; medians. A task does
# next to nothing, and has no result. The worker runs without mingle and gossip, which are for several workers.
# "short tasks" is worker_prefetch_multiplier = 64, as Celery's guide to optimizing recommends for them.
# The sender waits for a flush with each task, which may limit all three rows; the processor times tell more about the worker.
. "$(dirname "$0")/common.sh"

top=$(realpath "$(dirname "$0")/..")
if [ -n "${PYTHON:-}" ]; then
	python=$PYTHON
elif command -v micromamba >/dev/null; then
	python=$("$top/tools/need_conda.sh")/python
else
	python=/usr/bin/python3
fi
other=Redis bar=0.8
[ -z "${AGAINST:-}" ] || other=other bar=1.0
tasks=${TASKS:-5000}
warm_up=$((tasks < 300 ? tasks : 300))
export PYTHONPATH=$top/clients/python/src PYTHONDONTWRITEBYTECODE=1 PYTHONWARNINGS=ignore C_FORCE_ROOT=1

# Debian's redis-tools has the server under another name, and unlike redis-server starts no service.
ln -s "$(command -v redis-server || command -v redis-check-rdb || die "Redis is not installed")" "$dir/redis-server"
"$dir/redis-server" --port 0 --unixsocket "$dir/redis" --dir "$dir" --save '' --appendonly yes --appendfsync always >"$dir/redis.log" &
redis=$!
until redis-cli -s "$dir/redis" ping >/dev/null 2>&1; do
	kill -0 "$redis" || die "Redis does not start: $(cat "$dir/redis.log")"
	sleep 0.1
done
redis_cpu() { awk -v ticks="$(getconf CLK_TCK)" '{ printf "%.0f\n", ($14 + $15) * 1e6 / ticks }' "/proc/$redis/stat"; }

# turn SIDE URL CPU SETTINGS
turn() {
	local before rate sender worker
	before=$("$3")
	"$python" "$top/bench/celery_turn.py" "$2" "$tasks" "$4" "$warm_up" >"$dir/report"
	read -r rate sender worker <"$dir/report"
	note "$1" "$rate"
	note "$1.sender" "$sender"
	note "$1.worker" "$worker"
	note "$1.server" $((($("$3") - before) / (tasks + warm_up)))
}

# queen_turn SIDE CHECKOUT SETTINGS
queen_turn() {
	createdb celery
	PGDATABASE=celery execute 'CREATE EXTENSION queen'
	PYTHONPATH=$2/clients/python/src turn "$1" 'queen:///celery?options=-csynchronous_commit%3Don' server_cpu "$3"
	dropdb --force celery
}

# compare TITLE SETTINGS
compare() {
	local part cells=()
	forget
	for _ in $(seq "$reps"); do
		queen_turn queen "$top" "$2"
		if [ -n "${AGAINST:-}" ]; then
			queen_turn other "$AGAINST" "$2"
		else
			redis-cli -s "$dir/redis" flushall >/dev/null
			turn other "redis+socket://$dir/redis" redis_cpu "$2"
		fi
	done
	for part in sender worker server; do cells+=("$(median "queen.$part") / $(median "other.$part")"); done
	row "$1" "$(compared queen other)" "≥ $bar" "${cells[@]}"
}

printf '%s, Redis %s\n\n' "$("$python" -I -c 'import celery, psycopg as p, redis.utils as r; print(f"Celery {celery.__version__}, psycopg {p.__version__} ({p.pq.__impl__}), hiredis: {r.HIREDIS_AVAILABLE}")')" \
	"$("$dir/redis-server" --version | sed 's/.* v=\([^ ]*\).*/\1/')"
head_row worker "queen, tasks/s" "$other, tasks/s" "queen / $other" range bar "sender's CPU a task, µs" "worker's" "server's"
compare defaults '{}'
compare acks_late '{"task_acks_late": true}'
compare "short tasks" '{"worker_prefetch_multiplier": 64}'
