#!/usr/bin/env bash
# jobs.sh: what looking at jobs costs, by the size of the queue, and what it costs the consumers.
#
#   REPS, SECONDS_EACH: see bench/common.sh
#   FEW=1000, MANY=1000000: the sizes that are compared, multiples of 1,000;   WORKED=20000: jobs of a consumer's run
#   STATES="ready scheduled running retrying dead completed";   PARTS="size mixed search beside"
#   a quick look: BENCHES=jobs REPS=1 SECONDS_EACH=1 MANY=50000 WORKED=2000 make bench
#
# Each size has a database of its own, and all its jobs are in one state; in the part "mixed", a fifth are in each of five. Calls pick from 900
# jobs and positions all over the queue; a cancellation is rolled back. The consumer takes and acknowledges single jobs; its own
# processor time is measured.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

few=${FEW:-1000} many=${MANY:-1000000} worked=${WORKED:-20000}
states=${STATES:-ready scheduled running retrying dead completed} parts=${PARTS:-size mixed search beside}
export PGOPTIONS='-c synchronous_commit=off -c client_min_messages=warning'
home=$PGDATABASE

# fill DATABASE STATE COUNT: a new database, whose queue "jobs" has so many jobs in that state
fill() {
	local delay=0 verdict
	case $2 in
		scheduled) delay='1 day' ;;
		running) verdict=true ;;
		retrying) verdict="queen.retry(message_id, receipt, '1 day', 'timeout')" ;;
		dead) verdict="queen.fail(message_id, receipt, 'timeout')" ;;
		completed) verdict="queen.complete(message_id, receipt, '1')" ;;
	esac
	PGDATABASE=$home use_database "$1"
	export PGDATABASE=$1
	make_messages
	execute "SELECT queen.create_queue('jobs', 'work', '{\"keep_finished\": \"1 day\"}')" "DO \$\$ BEGIN FOR i IN 1..$3 / 1000 LOOP
		PERFORM queen.enqueue('jobs', message || jsonb_build_object('order', i * 1000 + j * 100 + n), delay => '$delay')
		FROM messages, generate_series(0, 9) j;
		${verdict:+PERFORM $verdict FROM queen.dequeue('jobs', 1000, '6 h');}
		COMMIT;
	END LOOP; END \$\$" "CREATE TABLE picks AS SELECT row_number() OVER () AS n, message_id, resume_after
		FROM queen.list_jobs('jobs', '$2', max_rows => $3 / 10 * 9, max_examined => $3) WITH ORDINALITY WHERE ordinality % ($3 / 1000) = 0" \
		'ALTER TABLE picks ADD PRIMARY KEY (n)' 'VACUUM ANALYZE' CHECKPOINT
}

# fill_mixed DATABASE COUNT LEASE. The retries are due in two hours.
fill_mixed() {
	PGDATABASE=$home use_database "$1"
	export PGDATABASE=$1
	make_messages
	execute "DO \$\$ BEGIN FOR i IN 1..$2 / 500 LOOP
		PERFORM queen.enqueue('jobs', message, 'low'), queen.enqueue('jobs', message, delay => '1 day') FROM messages;
		PERFORM queen.enqueue('jobs', message) FROM messages, generate_series(1, 3);
		PERFORM queen.dequeue('jobs', 100, '$3');
		PERFORM queen.retry(message_id, receipt, '2 h', 'timeout') FROM queen.dequeue('jobs', 100);
		PERFORM queen.fail(message_id, receipt, 'timeout') FROM queen.dequeue('jobs', 100);
		COMMIT;
	END LOOP; END \$\$" 'VACUUM ANALYZE' CHECKPOINT
}

drop() { PGDATABASE=$home execute "DROP DATABASE $1 (FORCE)"; }

pick='\set n random(1, 900)'
script get "$pick" "SELECT j.* FROM picks p, queen.get_job('jobs', p.message_id) j WHERE n = :n;"
script cancel "$pick" 'BEGIN;' "SELECT queen.cancel_job('jobs', message_id) FROM picks WHERE n = :n;" 'ROLLBACK;'
script first_page "SELECT * FROM queen.list_jobs('jobs', :state, max_rows => 100);"
script any_page "$pick" "SELECT j.* FROM picks p, queen.list_jobs('jobs', :state, max_rows => 100, after => p.resume_after) j WHERE n = :n;"
script search "SELECT * FROM queen.list_jobs('jobs', containing => '{\"order\": 0}');"
script scan "SELECT * FROM plain WHERE message @> '{\"order\": 0}';"

# time_of SAMPLE DATABASE SCRIPT OPTION…: note the microseconds of a script
time_of() {
	PGDATABASE=$2 run "$3" 1 off -T "$each" "${@:4}"
	note "$1" "$(quotient 1000000 "$(reported tps)")"
}

by_size() {
	local state call
	head_row state call "µs with $many" "with $few" ratio range
	for state in $states; do
		fill few "$state" "$few"
		fill many "$state" "$many"
		for call in get cancel first_page any_page; do
			forget
			for _ in $(seq "$reps"); do
				time_of many many "$call" -D "state=$state"
				time_of few few "$call" -D "state=$state"
			done
			row "$state" "${call/_/ }" "$(compared many few)"
		done
		drop few
		drop many
	done
	echo
}

# mixed LEASE
mixed() {
	local state
	head_row "a mixed queue with leases of $1, first page of" "µs with $many" "with $few" ratio range
	fill_mixed few "$few" "$1"
	fill_mixed many "$many" "$1"
	for state in ready scheduled running retrying dead; do
		forget
		for _ in $(seq "$reps"); do
			time_of many many first_page -D "state=$state"
			time_of few few first_page -D "state=$state"
		done
		row "$state" "$(compared many few)"
	done
	drop few
	drop many
	echo
}

# How much a search through all jobs adds to the peak memory of a session that has searched a few.
search_kilobytes() {
	local peak="substring(pg_read_file('/proc/self/status') FROM 'VmPeak:\s*(\d+)')::bigint"
	psql -qXAt -v ON_ERROR_STOP=1 <<SQL
SELECT count(*) FROM queen.list_jobs('jobs', containing => '{"order": 0}', max_examined => $few) \gset
SELECT $peak AS before \gset
SELECT count(*) FROM queen.list_jobs('jobs', containing => '{"order": 0}') \gset
SELECT $peak - :before;
SQL
}

searches() {
	execute 'CREATE TABLE plain WITH (parallel_workers = 0) AS SELECT message FROM queen.messages' 'VACUUM ANALYZE plain'
	forget
	for _ in $(seq "$reps"); do
		time_of search many search
		time_of scan many scan
	done
	head_row "a search through" "µs" "a sequential scan" ratio range "more memory, kB"
	row "$many jobs" "$(compared search scan)" "$(search_kilobytes)"
	echo
}

# The microseconds of processor time that the consumer's session spends on a job. The queue keeps its size.
work() {
	local used="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::bigint"
	execute 'VACUUM queen.messages' "SELECT queen.enqueue('jobs', message) FROM messages, generate_series(1, $worked / 100)"
	psql -qXAt -v ON_ERROR_STOP=1 <<SQL
SELECT $used AS before \gset
DO \$\$ DECLARE d queen.delivery; BEGIN FOR i IN 1..$worked LOOP
	SELECT * INTO STRICT d FROM queen.dequeue('jobs');
	COMMIT;
	PERFORM queen.complete(d.message_id, d.receipt);
	COMMIT;
END LOOP; END \$\$;
SELECT ($used - :before) / 1000.0 / $worked;
SQL
}

beside() {
	local looker
	execute "SELECT queen.configure('jobs', '{\"keep_finished\": \"off\"}')"
	script look "SELECT * FROM queen.list_jobs('jobs', max_rows => 100);" "SELECT * FROM queen.list_jobs('jobs', 'running', max_rows => 100);" \
		"SELECT * FROM queen.list_jobs('jobs', containing => '{\"order\": 0}', max_examined => 10000);"
	forget
	for _ in $(seq "$reps"); do
		note alone "$(work)"
		pgbench -n -M prepared -f "$dir/look.sql" -T 600 >/dev/null 2>"$dir/errors" &
		looker=$!
		note beside "$(work)"
		kill "$looker" || die "listing has failed: $(cat "$dir/errors")"
		wait "$looker" || true
	done
	head_row "a consumer" "µs a job beside lists and searches" alone ratio range
	row "of $many jobs" "$(compared beside alone)"
}

[[ $parts != *size* ]] || by_size
[[ $parts != *mixed* ]] || for lease in '1 h' '3 h'; do mixed "$lease"; done
if [[ $parts =~ search|beside ]]; then
	fill many ready "$many"
	[[ $parts != *search* ]] || searches
	[[ $parts != *beside* ]] || beside
	drop many
fi
