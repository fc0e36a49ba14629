#!/usr/bin/env bash
# settings.sh: what the defaults are worth, each beside other values. The amount of work is fixed, and most figures are counts and bytes.
#
#   fillfactor  of the tables whose rows are updated: ROWS (1000) rows are changed ROUNDS (16) times each, 100 of them in a commit
#   vacuum      of the tables whose rows die: what a VACUUM of DEAD (20000) dead rows costs, without and with the server's cost delay
#   batch       queen.timer_batch: TIMERS (20000) due timers in 100 partitions, a commit for each batch
#   retries     when a message and a timer that always fail are tried, with the default attempts and back-off; takes some 30 s
# SETTINGS="fillfactor vacuum batch retries" picks. The storage of timers has a script of its own.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

rows=${ROWS:-1000} rounds=${ROUNDS:-16} dead=${DEAD:-20000} timers=${TIMERS:-20000}
export PGOPTIONS="-c client_min_messages=error -c synchronous_commit=off"

quietly() { answer "$1" >/dev/null; }
configure() { quietly "ALTER SYSTEM $1" && quietly 'SELECT pg_reload_conf()'; }
new_tables() { quietly 'DROP EXTENSION IF EXISTS queen; CREATE EXTENSION queen'; }

# repeat TIMES STATEMENTS: a statement that commits after each; they may use the counter i
repeat() { echo "DO \$\$ BEGIN FOR i IN 0..$1 - 1 LOOP $2; COMMIT; END LOOP; END \$\$"; }

# cost STATEMENTS: sets us (the session's processor time), ms (elapsed) and wal (bytes)
cost() {
	local cpu="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::bigint" figures
	figures=$(psql -qXAt -F ' ' -v ON_ERROR_STOP=1 <<SQL
SELECT $cpu AS ns, now(), pg_current_wal_insert_lsn() AS lsn \gset
$1;
SELECT ($cpu - :ns) / 1000, round(1000 * extract(epoch FROM now() - :'now')), pg_current_wal_insert_lsn() - :'lsn', pg_stat_force_next_flush();
SQL
	)
	read -r us ms wal <<<"$figures"
}

# updates TABLE FILLFACTORS SETUP CHANGE: both statements are made for each row n
updates() {
	local f changed hot size
	for f in $2; do
		new_tables
		quietly "ALTER TABLE queen.$1 SET (fillfactor = $f); SELECT $3 FROM generate_series(0, $rows - 1) n"
		cost "$(repeat "$((rounds * rows / 100))" "PERFORM $4 FROM (SELECT (i * 100 + j) * 7919::bigint % $rows FROM generate_series(0, 99) j) s (n)")"
		IFS='|' read -r changed hot size < <(answer "SELECT n_tup_upd, 100 * n_tup_hot_upd, pg_total_relation_size(relid) / 1024 FROM pg_stat_all_tables WHERE relid = 'queen.$1'::regclass")
		row "$1" "$f" "$changed" "$(quotient "$hot" "$changed" 1)" "$(quotient "$wal" "$changed" 0)" "$size"
	done
}

fillfactor() {
	head_row table fillfactor updates 'HOT, %' 'WAL bytes per update, of all tables' 'kB with indexes'
	updates log_cursors '50 100' "queen.push_batch('q', to_jsonb(array_fill(1, '{$rounds}')), 'p' || n), queen.subscribe('q', 'g')" \
		"(SELECT queen.ack(lease) FROM queen.pop('q', 'g', partition => 'p' || n))"
	updates log_groups '50 100' "queen.subscribe('q', 'g' || n)" "queen.pause('q', 'g' || n), queen.resume('q', 'g' || n)"
	updates log_txns '90 100' "queen.create_queue('q', options => '{\"dedup_window\": \"1 ms\"}')" "queen.push('q', '1', dedup_key => 'k' || n)"
	updates log_timer_rules '50 100' 1 "queen.schedule_cron('q', 'k' || n, '0 0 * * *', to_jsonb(i))"
	updates queue_priority_state_shard '50 100' "queen.create_queue('q' || n, 'work')" "queen.enqueue('q' || n, '1')"
	# an argument with n, or dequeue would be called once for all rows
	updates messages '100 70' 1 "queen.enqueue('q', '1'), (SELECT queen.acknowledge(message_id, receipt) FROM queen.dequeue('q', least(1, n + 1)::int))"
}

vacuum() {
	local delay table size message="(SELECT message FROM messages WHERE n = 1)"
	head_row table 'cost delay, ms' 'bytes per dead row' 'processor time, ms' 'elapsed, ms'
	for delay in 0 2; do
		new_tables
		quietly "SELECT count(queen.push('log', $message, 'p' || i, dedup_key => 'k')), count(queen.enqueue('work', $message)) FROM generate_series(1, $dead) i"
		quietly "SELECT queen.subscribe('log', 'g', 'latest')"
		quietly "SELECT queen.drop_queue('log'), queen.drop_queue('work')"
		until [ "$(answer 'SELECT count(*) FROM queen.log_segments')" = 0 ]; do quietly 'CALL queen.maintain()'; done
		quietly CHECKPOINT # the delay is mostly for pages that were clean
		for table in log_segments log_txns log_cursors messages; do
			size=$(answer "SELECT pg_total_relation_size('queen.$table') / $dead")
			cost "SET vacuum_cost_delay = $delay; VACUUM (PARALLEL 0) queen.$table"
			row "$table" "$delay" "$size" "$((us / 1000))" "$ms"
		done
	done
}

batch() {
	local size
	head_row queen.timer_batch 'processor time per timer, µs' 'per transaction, ms' 'WAL bytes per timer' 'bytes in the log per timer'
	for size in 10 100 1000 10000; do
		configure "SET queen.timer_batch = $size"
		new_tables
		quietly "SELECT count(queen.schedule('q', 'k' || i, (SELECT message FROM messages WHERE n = 1 + i / 100 % 100), delay => '0', partition => 'p' || i % 100)) FROM generate_series(1, $timers) i"
		cost "$(repeat "$((timers / size))" "PERFORM queen.fire_timers($size)")"
		[ "$(answer "SELECT queen.count_timers('q')")" = 0 ] || die "timers are left"
		row "$size" "$(quotient "$us" "$timers" 1)" "$(quotient "$((us * size))" "${timers}000" 1)" "$((wal / timers))" \
			"$(answer "SELECT pg_total_relation_size('queen.log_segments') / $timers")"
	done
}

retries() {
	new_tables
	head_row 'always fails' 'tried at, s' 'a dead letter at, s'
	psql -qXAt -v ON_ERROR_STOP=1 <<'SQL'
CREATE TEMP TABLE tries (queue text, attempt int, at timestamptz DEFAULT clock_timestamp(), PRIMARY KEY (queue, attempt));
SELECT queen.push('nack', '1'), queen.push('rollback', '1'), queen.schedule('timer', 'k', '1', delay => '0') \gset
SET queen.auto_create = off; -- so the timer fails
SET statement_timeout = '2 min';
DO $$
DECLARE
	failed int;
BEGIN
	WHILE (SELECT count(*) FROM queen.dead_letters) < 3 LOOP
		INSERT INTO tries SELECT queue, attempt FROM queen.pop('nack') WHERE queen.nack(lease) IS NOT NULL;
		BEGIN
			SELECT attempt INTO failed FROM queen.pop('rollback', auto_ack => true);
			ASSERT NOT FOUND;
		EXCEPTION WHEN assert_failure THEN
			INSERT INTO tries VALUES ('rollback', failed);
		END;
		COMMIT;
		PERFORM queen.fire_timers();
		INSERT INTO tries SELECT queue, attempts FROM queen.log_timers UNION SELECT queue, attempts FROM queen.dead_letters ON CONFLICT DO NOTHING;
		COMMIT;
		PERFORM pg_sleep(0.05);
	END LOOP;
END $$;
SELECT format('| %s | %s | %s |', queue, string_agg(round(extract(epoch FROM at - first))::text, ', ' ORDER BY attempt), round(extract(epoch FROM dead_at - first)))
FROM (SELECT *, min(at) OVER (PARTITION BY queue) AS first FROM tries) t JOIN queen.dead_letters USING (queue) GROUP BY queue, dead_at, first ORDER BY queue;
SQL
}

# nobody else works on the tables
configure "SET queen.databases = 'none'"
configure 'SET autovacuum = off'
quietly 'CREATE DATABASE settings'
export PGDATABASE=settings
make_messages
for part in ${SETTINGS:-fillfactor vacuum batch retries}; do
	"$part"
	echo
done
for setting in queen.databases queen.timer_batch autovacuum; do configure "RESET $setting"; done
psql -qX -d postgres -c 'DROP DATABASE settings'
