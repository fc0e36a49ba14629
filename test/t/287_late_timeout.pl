# A lock timeout that expires while an index page is locked is raised only later. It must not fail a worker's call.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Queen;
use Test::More;

my $node = workers_node('late_timeout', settings => 'autovacuum = off');
my $worker = new_worker({ sources => [ { queue => 'jobs' } ] });
my $holder = background($node);

sql(q{SELECT queen.declare_queue('jobs', 'work', '{"keep_finished": "1 h", "visibility_timeout": "1 h"}')});
foreach my $index (qw(finished_jobs_pkey finished_jobs_message_id_idx))
{
	# an empty index is extended by its first entry
	sql(q{TRUNCATE queen.finished_jobs; SELECT queen.enqueue('jobs', '1')});

	my $reports = [ on('complete', take($worker, 'jobs', 1)) ];

	$holder->query_until(qr/started/, "\\echo started\nSELECT queen_test_extend_slowly('queen.$index');\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'extend' AND relation = 'queen.$index'::regclass", 'the lock');
	like(eval { report($worker, $reports)->{answers}[0]{status} } // $@, qr/^(locked|done)$/, "$index: the report is answered");
	report($worker, $reports);
	is(sql('SELECT count(*) FROM queen.finished_jobs'), 1, "$index: and takes effect once if it is repeated");
}
$holder->quit;
check_log($node);

done_testing();
