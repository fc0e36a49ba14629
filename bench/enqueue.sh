#!/usr/bin/env bash
# enqueue.sh: what a job costs in enqueue_many, against the same job in enqueue_batch.
#
# Each call adds JOBS (100000) jobs to an empty table. Prints the server's processor time for a job, in nanoseconds
# (medians of REPS pairs). The arguments are built beforehand. enqueue_batch has no delays and no bytes, so those
# rows are compared with plain jobs. Run it by "make bench".
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

count=${JOBS:-100000}
export PGOPTIONS='-c synchronous_commit=off -c client_min_messages=error'
use_database enqueue
make_messages
execute "CREATE VIEW input AS SELECT i, message FROM generate_series(1, $count) i JOIN messages ON n = i % 100 + 1 ORDER BY i" \
	'CREATE TABLE arguments (jobs jsonb, messages jsonb, keys jsonb)' 'ALTER TABLE arguments SET (autovacuum_enabled = off)'

# cost SAMPLE CALL
cost() {
	local before
	execute "SELECT queen.create_queue('q', 'work')" CHECKPOINT
	before=$(server_cpu)
	execute "SELECT count(*) FROM arguments, $2"
	note "$1" $((($(server_cpu) - before) * 1000 / count))
	execute "SELECT queen.drop_queue('q')" 'TRUNCATE queen.messages, queen.job_keys, queen.log_timers'
}

# compare NAME FIELDS MORE_ARGUMENTS_OF_THE_BATCH
compare() {
	forget
	execute 'TRUNCATE arguments' \
		"INSERT INTO arguments SELECT jsonb_agg(jsonb_build_object($2)), jsonb_agg(message), jsonb_agg(md5(i::text)) FROM input"
	for _ in $(seq "$reps"); do
		cost many "queen.enqueue_many('q', jobs)"
		cost batch "queen.enqueue_batch('q', messages$3)"
	done
	row "$1" "$(compared many batch)"
}

head_row jobs enqueue_many enqueue_batch ratio range
compare plain "'message', message" ''
compare 'with priority and ttl' "'message', message, 'priority', 'low', 'ttl', '1 day'" ", 'low', '1 day'"
compare 'with dedup keys' "'message', message, 'dedup_key', md5(i::text)" ', dedup_keys => keys'
compare bytes "'payload', encode(convert_to(message::text, 'UTF8'), 'base64')" ''
compare delayed "'message', message, 'delay', 3600" ''
