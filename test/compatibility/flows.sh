# flows.sh: the workers of a release, even one that knows no flows, run the jobs of one; sourced by run.sh.
# shellcheck shell=bash disable=SC2154

# released_burst LIBRARY CLIENTS ID: works until no job of the queue "stored" is ready, and looks at the job with that id
released_burst() {
	case $1 in
		python)
			tree=$2/.. python -c 'import sys, psycopg, pg_queen
app = pg_queen.App("")
app.work("stored")(lambda job: None)
pg_queen.Worker(app, burst=True).run()
assert pg_queen.get_job(psycopg.connect(), "stored", sys.argv[1]).state == "waiting"' "$3"
			;;
		node)
			node -e 'const { Queen, Worker } = require(process.argv[1]), queen = new Queen(), worker = new Worker();
worker.work("stored", () => {});
worker.run({ burst: true }).then(() => queen.getJob("stored", process.argv[2]))
  .then((job) => { assert.equal(job.state, "waiting"); return queen.close(); });' "$2/node" "$3"
			;;
		*) tree=$2/.. application "$1" work ;;
	esac
}

# works_in_flow LIBRARY CLIENTS
works_in_flow() {
	local waiting states deadline=$((SECONDS + ${PG_TEST_TIMEOUT_DEFAULT:-180}))
	new_database
	# a framework needs a job in its own format; the others take any
	queen import "$here/released/$version/$(if [[ $1 =~ python|node ]]; then say rails; else say "$1"; fi).ndjson"
	waiting=$(psql -XAt -v ON_ERROR_STOP=1 <<-'SQL'
		SELECT message_id FROM queen.enqueue_flow((
			SELECT jsonb_agg(jsonb_build_object('queue', 'stored', 'message', message, 'headers', headers) || link)
			FROM queen.list_jobs('stored', matching => '$.** == "plain"'), jsonb_array_elements('[{"name": "a"}, {"needs": ["a"]},
				{"name": "never", "queue": "idle"}, {"name": "left", "needs": ["a", "never"]}]') link))
		WHERE name = 'left'
	SQL
	)
	until [ "${states:-}" = 'waiting needs_jobs 0' ]; do
		[ "$SECONDS" -lt "$deadline" ] || die "these jobs are left: $states"
		released_burst "$1" "$2" "$waiting"
		states=$(psql -XAtF ' ' -c "SELECT state, wait_reason, attempts FROM queen.list_jobs('stored', matching => '\$.** == \"plain\"') WHERE state <> 'completed'")
	done
}
