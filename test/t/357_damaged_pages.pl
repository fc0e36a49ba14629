# A damaged page stops only what needs it, queen.verify() names it, and the repair that it gives works.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('damaged_pages', no_extension => 1, settings => "queen.maintain_interval = 1\nqueen.collect_interval = 1\nautovacuum = off\nqueen.timers = off\n");
my $database;

sub sql { return $node->safe_psql($database, $_[0]) }
sub soon { ok($node->poll_query_until($database, "SELECT $_[0]"), "$database: $_[1]") }

# The first page of each table has only rows of the queues "old_*".
$node->safe_psql('postgres', 'CREATE DATABASE sound');
$node->safe_psql('sound', q{
	CREATE EXTENSION queen;
	SELECT queen.enqueue('old_jobs', to_jsonb(repeat('x', 300))) FROM generate_series(1, 200);
	SELECT queen.enqueue('old_dead', to_jsonb(repeat('x', 300))) FROM generate_series(1, 200);
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('old_dead', 200);
	SELECT queen.enqueue('old_timers', to_jsonb(repeat('x', 300)), delay => (CASE WHEN i < 5 THEN '1s' ELSE '1 day' END)::interval) FROM generate_series(1, 200) i;
	SELECT queen.push('old_events', to_jsonb(md5(i::text)), 'p' || i) FROM generate_series(1, 300) i;
	SELECT queen.enqueue('old_large', to_jsonb(string_agg(md5(i::text), ''))) FROM generate_series(1, 5000) i GROUP BY i % 10;
	SELECT queen.create_queue('old_done', 'work', '{"keep_finished": "1h"}'), queen.create_queue('done', 'work', '{"keep_finished": "1s"}');
	SELECT queen.enqueue('old_done', to_jsonb(repeat('x', 300))) FROM generate_series(1, 200);
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('old_done', 200);
	SELECT queen.pop('old_events', 'g', 300, max_partitions => 300, auto_ack => true);
	SELECT queen.create_queue('clicks', 'log', '{"retention": "1s"}'), queen.create_queue('mail', 'work', '{"dead_retention": "1s"}');
	VACUUM ANALYZE});

# Overwrite the header of a page. Returns where the log of the restarted server begins.
sub damage
{
	my ($name, $block) = @_;
	my $path = $node->data_dir . '/' . sql("SELECT pg_relation_filepath('$name')");

	$node->stop;
	open(my $file, '+<', $path) or die "$path: $!";
	sysseek($file, 8192 * $block + 10, 0);
	syswrite($file, "\xff" x 6);
	close($file);
	# or PostgreSQL would try to put new rows on that page
	unlink("${path}_fsm");

	my $from = -s $node->logfile;

	$node->adjust_conf('postgresql.conf', 'queen.timers', 'on');
	$node->start;
	return $from;
}

sub repair { sql(sql('SELECT repair FROM queen.verify_pages() LIMIT 1') . '; SELECT queen.verify(true)') }

# timers first, before those that are due have fired
foreach my $relation (qw(log_timers dead_letters messages log_segments log_cursors finished_jobs toast log_segments_pkey))
{
	$node->safe_psql('postgres', "CREATE DATABASE $relation TEMPLATE sound");
	$database = $relation;

	my $block = $relation =~ /pkey/ ? 1 : 0;
	my $name = $relation eq 'toast' ? sql(q{SELECT reltoastrelid::regclass FROM pg_class WHERE oid = 'queen.messages'::regclass}) : "queen.$relation";
	my $from = damage($name, $block);

	soon(q{EXISTS (SELECT FROM queen.list_problems() WHERE code = 'damaged_table')}, 'the damage is a problem') if $relation ne 'toast';
	unless ($block)
	{
		$node->psql($database, q{SELECT queen.push('old_events', '1', 'p2')});
		sql(q{SELECT queen.push('clicks', '1', 'p' || i) FROM generate_series(1, 50) i});
		soon(q{count(*) = 0 FROM queen.list_messages('clicks')}, 'retention goes on in another queue');
		sql(q{SELECT queen.enqueue('late', '1', delay => '1s')});
		soon(q{count(*) = 1 FROM queen.list_jobs('late', 'ready')}, '... as do timers');
		soon(q{sum(ready) = 1 FROM queen.pg_stat_queen_queues WHERE queue = 'late'}, '... and statistics') if $relation ne 'log_cursors';
		sql(q{SELECT queen.enqueue('mail', '1'); SELECT queen.fail(message_id, receipt) FROM queen.dequeue('mail')});
		soon(q{count(*) = 0 FROM queen.search_dead('mail')}, '... and the expiry of dead letters');
		sql(q{SELECT queen.enqueue('done', '1'); SELECT queen.complete(message_id, receipt) FROM queen.dequeue('done')});
		soon(q{count(*) = 0 FROM queen.list_jobs('done', 'completed')}, '... and of finished jobs');
	}
	unlike(slurp_file($node->logfile, $from), qr/keeper is exiting/, "$database: the keeper stays");

	my ($object, $repair) = sql('SELECT object, problem FROM queen.verify()') =~ /^(.*)\|cannot be read .* run: (.*)$/;

	is($object, "block $block of $name", "$database: verify names the page");
	sql("$repair; SELECT queen.verify(true)");
	is(sql('SELECT * FROM queen.verify()'), '', "$database: it finds nothing after the repair");
	sql(q{SELECT queen.push('old_events', '"new"', 'p1')});
	like(sql(q{SELECT message FROM queen.pop('old_events', 'g', 10, partition => 'p1')}), qr/"new"/, "$database: no later event is skipped");
	$node->safe_psql('postgres', "DROP DATABASE $database");
}

foreach my $case ([ 'messages_ready_idx', 1 ], [ 'queue_priority_state_shard', 0 ])
{
	$node->safe_psql('postgres', 'CREATE DATABASE ' . ($database = $case->[0]));
	sql(q{CREATE EXTENSION queen; SELECT queen.enqueue('mail', '1'), queen.subscribe('events', 'g')});
	damage("queen.$database", $case->[1]);
	sql(q{SELECT queen.enqueue('mail', '2', delay => '1s'), queen.push('events', '1', delay => '2s')});
	soon(q{count(*) = 1 FROM queen.list_messages('events')}, "a log's timer fires beside a job's that cannot");
	soon(q{bool_and(last_error ~ '^XX001') FROM queen.log_timers}, '... which says why');
	is(sql('SELECT attempts FROM queen.log_timers'), 0, "$database: ... uses no attempt");
	repair();
	soon(q{count(*) = 2 FROM queen.list_jobs('mail', 'ready')}, '... and fires after the repair');
	$node->safe_psql('postgres', "DROP DATABASE $database");
}

$node->stop;
check_log($node);
done_testing;
