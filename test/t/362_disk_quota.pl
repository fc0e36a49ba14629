# An exceeded disk quota counts as a full disk, although PostgreSQL reports it as an internal error.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use FaultyDisk;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = workers_node('disk_quota');

# The table is empty, so its first row must extend the file.
sub limit { set_fault('quota', sql("SELECT pg_relation_filepath('$_[0]')")) }

restart_on_faulty_disk($node);
sql(q{CREATE TABLE results (job jsonb); CREATE TABLE late_results (job jsonb);
	CREATE FUNCTION keep(job jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO results VALUES (job)';
	CREATE FUNCTION keep_late() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO late_results VALUES (NEW.job); RETURN NULL; END';
	CREATE CONSTRAINT TRIGGER late AFTER INSERT ON results INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION keep_late()});

foreach my $table (qw(results late_results))
{
	my $where = $table eq 'results' ? 'call' : 'commit';

	sql("TRUNCATE results, late_results; SELECT queen.create_queue('$table', 'work', '{\"max_delivery_attempts\": 1}'), queen.declare_handler('$table', 'keep(jsonb)')");
	limit($table);
	sql("SELECT queen.enqueue('$table', '1')");
	like(wait_until(sub { sql("SELECT detail FROM queen.list_problems('$table') WHERE code = 'handler_blocked'") || sql('SELECT error FROM queen.dead_letters') }, 'a problem'),
		qr/trouble in the server: .*quota/, "a quota in its $where holds a handler");
	set_fault();
	wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.messages', 'the job to end');
	is(sql('SELECT count(*) FROM late_results'), 1, '... and its job uses no attempt');
}

limit('queen.log_segments');
sql(q{SELECT queen.schedule('events', 'key', '1', now())});
wait_for_sql($node, 'SELECT last_error IS NOT NULL FROM queen.log_timers', 'the timer to fail');
is(sql('SELECT attempts, left(last_error, 5) FROM queen.log_timers'), '0|53100', 'a timer uses no attempt');
set_fault();

sql(q{SELECT queen.create_queue('jobs', 'work', '{"keep_finished": "1 h"}'), queen.enqueue('jobs', '1'); TRUNCATE queen.finished_jobs});
my $worker = new_worker({ sources => [ { queue => 'jobs' } ] });
my @outcome = on('complete', take($worker, 'jobs', 1));
limit('queen.finished_jobs');
is(report($worker, \@outcome)->{answers}[0]{status}, 'locked', 'a worker is told to repeat its report');
set_fault();
is(report($worker, \@outcome)->{answers}[0]{status}, 'done', '... which then succeeds');

# with no keeper to resize it, the reserve file is as this test writes it
my $directory = $node->data_dir . '/base/' . sql(q{SELECT oid FROM pg_database WHERE datname = 'template1'});
append_to_file("$directory/pgsql_tmp.queen_reserve", 'x' x 2**20);
unlink("$directory/pg_internal.init");
set_fault('quota', "$directory/pg_internal.init" =~ s{.*(?=/base/)}{}r);
like(($node->psql('template1', 'SELECT'))[2], qr/could not write init file/, 'a process cannot start');
cmp_ok(-s "$directory/pgsql_tmp.queen_reserve", '<', 2**20, '... and frees some of the reserve for the next');
set_fault();

$node->stop;
check_log($node);
done_testing;
