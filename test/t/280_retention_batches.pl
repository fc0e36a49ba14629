# Retention deletes in batches, and goes around what is locked or damaged. A session takes the keeper's steps.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use List::Util qw(min);
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('batches', settings => "queen.databases = 'nobody'\nautovacuum = off\nsynchronous_commit = off\n" . clock_settings()) });
my ($session, $watcher, $other) = map { background($node) } 1 .. 3;

sub sql { return $session->query_safe($_[0]) }
sub rows_of { return "queen.$_[0] r JOIN queen.log_partitions p USING (partition_id) JOIN queen.queues q USING (log_id) WHERE q.name = '$_[1]'" }
sub kept { return sql('SELECT count(*) FROM ' . rows_of('log_segments', $_[0])) }
sub transactions { return sql('SELECT count(DISTINCT r.xmin::text) FROM ' . rows_of('log_starts', $_[0])) }
sub fill { sql("SELECT count(queen.push('$_[0]', '1', n::text)) FROM generate_series(1, $_[1]) n") }
sub create { sql("SELECT queen.create_queue('$_[0]', options => '{$_[1]}')") }
sub complete { sql("SELECT queen.subscribe('$_[0]', '$_[1]'); SELECT count(*) FROM queen.pop('$_[0]', '$_[1]', 1000, max_partitions => 1000, auto_ack => true)") }

# Let time pass, and take the steps that are due. Returns the seconds until the next.
my $errors = 0;
sub after
{
	advance_clock($_[0]);
	for (1 .. 500)
	{
		my $next = $watcher->query('SELECT next FROM queen_test_retention_watch_step()');
		my $has_failed = $watcher->{stderr} =~ /ERROR/;

		$watcher->{stderr} = '';
		$errors += $has_failed;
		return $next / 1e6 if !$has_failed && $next > 0;
	}
	die 'the steps do not end';
}

# so that no step runs out of time
stop_clock();

# ---- batches ----

create('aged', '"retention": 80');
create('done', '"completed_retention": 80');
fill($_, 480) for qw(aged done);
complete('done', $_) for qw(a b c);
after(1);
after(80);
is(kept($_) . ' ' . transactions($_), '0 10', "$_: 480 partitions take ten transactions") for qw(aged done);
fill('aged', 480);
advance_clock(81);
sql('CALL queen.maintain()');
is(kept('aged') . ' ' . transactions('aged'), '0 10', 'also in queen.maintain()');

create('steady', '"retention": 80');
for (1 .. 30)
{
	fill('steady', 1);
	after(1);
}
after(49);
my %counts = map { after(1); (kept('steady') => 1) } 1 .. 45;
cmp_ok(scalar keys %counts, '<=', 5, 'single pushes to one partition go together');
is(kept('steady'), 0, '... at most an eighth late');

create('deep', '"retention": 80');
sql(q{DO $$ BEGIN FOR i IN 1..2100 LOOP PERFORM queen.push('deep', '1', n::text) FROM generate_series(1, 3) n; COMMIT; END LOOP; END $$});
after(11);
after(81);
is(kept('deep'), 0, 'what does not fit into a step follows at once');

# ---- idle partitions ----

create('idle', '"retention": 0');
fill('idle', $_) for 1 .. 5;
sql(q{SELECT count(queen.push('idle', '1', n::text)) FROM generate_series(1, 5) n, generate_series(1, 3 * n)});
after($_) for 11, 2;
after(sql(q{SELECT setting::int + 1 FROM pg_settings WHERE name = 'queen.partition_expiry'}));
is(sql(q{SELECT count(*) FROM queen.log_partitions JOIN queen.queues q USING (log_id) WHERE q.name = 'idle'}), 0, 'idle partitions expire in a batch');
fill('idle', 1);
is(sql('SELECT base_offset FROM ' . rows_of('log_segments', 'idle')), 16, '... and new ones begin after the longest');

# ---- a held snapshot ----

create('held', '"retention": 0');
$other->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
my $blocks = "pg_stat_get_xact_blocks_fetched('queen.log_starts'::regclass)";
my @blocks = map {
	fill('held', 40);
	after(11) if $_ == 1;
	advance_clock(11);
	$watcher->query_safe("SELECT -$blocks + (SELECT 0 * count(*) FROM queen_test_retention_watch_step()) + (SELECT 0 * count(*) FROM queen_test_retention_watch_step()) + $blocks");
} 1 .. 60;
is(kept('held'), 0, 'under a held snapshot, retention goes on');
# some rounds also try to make room in the index
cmp_ok(min(@blocks[ 45 .. 59 ]), '<', 2 * min(@blocks[ 5 .. 19 ]), '... and reads no more');
$other->query_safe('COMMIT');

# ---- options ----

create('changed', '"retention": "30 days", "completed_retention": "8 h"');
fill('changed', 1);
after(11);
after(9 * 3600);
sql(q{SELECT queen.configure('changed', '{"retention": "8.5 h"}')});
after(11);
is(kept('changed'), 0, 'a shorter retention applies at once, even if completed_retention is shorter still');

# ---- errors ----

create('damaged', '"retention": 80');
fill('damaged', 20);
for my $when ('IMMEDIATE', 'DEFERRED')
{
	fill('damaged', 20);
	sql('CREATE TABLE pins AS SELECT partition_id, base_offset FROM ' . rows_of('log_segments', 'damaged') . " AND p.name = '7';
		ALTER TABLE pins ADD FOREIGN KEY (partition_id, base_offset) REFERENCES queen.log_segments INITIALLY $when");
	$errors = 0;
	after($_) for 11, 81;
	is(kept('damaged'), sql('SELECT count(*) FROM pins'), "$when error: the others of its batch are deleted");
	is($errors, 2, '... and it is not retried at once');
	sql('DROP TABLE pins');
	after(11);
	is(kept('damaged'), 0, '... but later');
}

# ---- the feed ----

create('fast', '"completed_retention": "off"');
after(11);
fill('fast', 1000) for 1 .. 20;
my $interval = after(10);
fill('fast', 1000) for 1 .. 17;
cmp_ok(after($interval + 0.3), '<', $interval * 1.1, 'at a steady rate of pushes, the feed is read at a steady interval');

# ---- locks ----

resume_clock();
# a step that waits for the lock's holder fails
$watcher->query_safe("SET queen.flush_timeout = 0; SET statement_timeout = '${PostgreSQL::Test::Utils::timeout_default}s'");
$errors = 0;
for my $lock (qw(partition seeks))
{
	fill('done', 100);
	complete('done', $_) for qw(a b c);
	$other->query_safe("BEGIN; SELECT queen_test_lock_$lock(partition_id) FROM " . rows_of('log_segments', 'done') . " AND p.name = '50'");
	after($_) for 11, 81;
	is(kept('done') . " $errors", '1 0', "lock_$lock on one partition holds up no other");
	$other->query_safe('COMMIT');
	after(2);
	is(kept('done'), 0, '... and that one follows');
}

# The seek lock stands in for a long queue of large pushes: the keeper does not get it, although pushes commit.
fill('done', 1);
complete('done', $_) for qw(a b c);
$other->query_safe('BEGIN; SELECT queen_test_lock_seeks(partition_id) FROM ' . rows_of('log_starts', 'done') . " AND p.name = '1'");
after($_) for 11, 81;
cmp_ok(after(300), '>', 2, 'the retries of a partition that stays locked slow down');
fill('done', 1);
advance_clock(31);
$watcher->query_until(qr/sent/, "\\echo sent\n" . "SELECT FROM queen_test_retention_watch_step();\n" x 5);
wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_locks WHERE waitstart < clock_timestamp() - interval '200 ms'}, 'a long wait');
$other->query_safe('COMMIT');
$watcher->query_safe('SELECT 1');
is(kept('done'), 1, "while pushes commit, the keeper stays in the lock's queue");

$_->quit for $session, $watcher, $other;
check_partitions($node);
check_log($node);
done_testing();
