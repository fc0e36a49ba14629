# The tables of jobs, timers, dead letters and finished jobs shrink while their queues are in use, and their rows stay intact.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('space_tables', settings => "autovacuum = off\nautovacuum_naptime = 1d\nshared_buffers = 128MB\n"
	  . "queen.maintain_interval = 1\nqueen.reclaim_space = off\nwal_receiver_status_interval = 1\n");
my @tables = qw(messages log_timers dead_letters finished_jobs);

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub set { sql(join('', map { "ALTER SYSTEM SET $_;" } @_) . 'SELECT pg_reload_conf()') }
sub listed { return "EXISTS (SELECT FROM queen.list_problems() WHERE code = '$_[0]' AND message ~ '$_[1]')" }
sub contents { return sql(join(';', map { "SELECT count(*), sum(hashtext(t::text)) FROM queen.$_ t WHERE pg_column_size(t) > 1000" } @tables)) }

sub fill
{
	my ($name, $count) = @_;
	my $each = "FROM noise, generate_series(1, $count) n";

	sql(qq{
		SELECT queen.create_queue('$name jobs', 'work', '{"keep_finished": "1 day"}');
		SELECT count(queen.schedule_bytes('$name log', n::text, bytes, now() + '1 day')) $each;
		SELECT count(queen.enqueue_bytes('$name jobs', bytes)) $each, generate_series(1, 3);}
		  . qq{
		SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('$name jobs', 1000, '1 h');
		SELECT count(queen.fail(message_id, receipt)) FROM queen.dequeue('$name jobs', 1000, '1 h');} x ($count / 1000));
}

sql(q{CREATE EXTENSION amcheck; CREATE TABLE noise AS SELECT string_agg(sha512(int4send(n)), '') AS bytes FROM generate_series(1, 26) n});
fill('old', 12000);
fill('new', 1000);
sql(q{SELECT queen.drop_queue('old jobs'), queen.drop_queue('old log'), queen.create_queue('light', 'work')});
wait_for_sql($node, "SELECT count(*) = 1000 AND " . listed('bloat', $_) . " FROM queen.$_", "bloat of $_") foreach @tables;
my $before = contents();

my $load = load($node, '-c 3 -R 60', light => q{
	SELECT queen.enqueue('light', '1'), queen.enqueue('light', '2', delay => '10 ms'), queen.push('light log', '1');
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('light', 5);
	SELECT count(*) FROM queen.pop('light log', auto_ack => true);
});
wait_for_sql($node, 'SELECT NOT ' . listed('bloat', 'messages'), 'the turnover to be known');
pass('space that the traffic fills between two autovacuums is no bloat');

set('autovacuum_naptime = 1', 'queen.reclaim_space = on');
wait_for_sql($node, "SELECT pg_relation_size('queen.$_') < 16e6", "$_ to shrink") foreach @tables;
stop_load($load);
finish_load($load, 'no call fails while the tables shrink');
is(contents(), $before, 'all rows are unchanged');
is(sql('SELECT count(*) FROM queen.verify()'), '0', 'verify finds nothing');
sql("SELECT bt_index_check(indexrelid, true) FROM pg_index WHERE indrelid = 'queen.$_'::regclass AND indisvalid") foreach @tables;
check_partitions($node);
check_cursors($node);

set('queen.reclaim_space = off');
my $locker = background($node);
$locker->query_safe('BEGIN; LOCK queen.messages IN SHARE UPDATE EXCLUSIVE MODE');
set('autovacuum = on');
sql(q{BEGIN; SELECT queen.enqueue_array('light', array_fill('1'::text, ARRAY[10000])) IS NULL FROM generate_series(1, 11); ROLLBACK});
wait_for_sql($node, 'SELECT ' . listed('vacuum_starved', 'messages'), 'a starved vacuum');
$locker->quit;
wait_for_sql($node, 'SELECT NOT ' . listed('vacuum_starved', 'messages'), 'autovacuum');
pass('a table that autovacuum does not get to is a problem until it does');

$node->stop;
check_log($node);
done_testing;
