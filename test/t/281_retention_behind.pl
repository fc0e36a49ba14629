# The problem retention_behind begins and ends with its cause, whichever keeper runs.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Sleep;
use Test::More;

my ($node, $session) = start_sleepy_node('behind');
my $locker = background($node);
my $is_behind = q{SELECT 'retention_behind' IN (SELECT code FROM queen.list_problems())};
my $keeper = q{queen.pg_stat_queen_workers WHERE database = 'postgres' AND task = 'retention'};

ask(q{SELECT queen.create_queue('q', options => '{"retention": "1 h"}'), queen.create_queue('unread', options => '{"completed_retention": 0}');
	SELECT queen.subscribe('unread', 'g'), queen.push('unread', '1'); SELECT count(queen.push('q', '1', n::text)) FROM generate_series(1, 300) n});
$locker->query_safe(q{BEGIN; SELECT queen_test_lock_partition(partition_id) FROM queen.log_partitions WHERE name = '100'});
pass_time($_) for 11, 3601;
ok(eventually('SELECT count(*) = 2 FROM queen.log_segments'), 'the keeper deletes all but a locked partition');
is(ask($is_behind), 'f', 'which is no problem yet');
pass_time(601);
is(ask("SET ROLE pg_monitor; $is_behind; RESET ROLE"), 't', 'after ten minutes it is');
is(ask(q{SELECT state FROM queen.status() WHERE item = 'cleaning'}), 'behind', 'queen.status() says so, too');
ok($node->wait_for_log(qr/could not lock partition "100" of queue "q"/), 'the log names the partition');

eventually("SELECT count(pid) = 0 FROM $keeper", 'the keeper to leave');
pass_time(61);
is(ask($is_behind), 't', 'the problem outlasts the keeper');
$locker->query_safe('COMMIT');
pass_time(61);
ok(eventually("SELECT NOT ($is_behind)"), 'and ends with the lock');
pass_time(601);
is(ask("SELECT count(*), ($is_behind) FROM queen.log_segments"), '1|f', 'messages that a group needs are not overdue');

# ---- a backlog, and a single process for two databases ----

$node->safe_psql('postgres', 'CREATE DATABASE other');
$node->safe_psql('other', 'CREATE EXTENSION queen');
ask(q{ALTER SYSTEM SET queen.max_workers = 2; SELECT pg_reload_conf();
	SELECT queen.drop_queue('unread'); SELECT count(queen.push('q', '1', n::text)) FROM generate_series(1, 3000) n;
	CREATE TABLE slow AS SELECT;
	CREATE FUNCTION brake() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1) FROM public.slow; RETURN OLD; END';
	CREATE TRIGGER brake BEFORE DELETE ON queen.log_segments FOR EACH ROW EXECUTE FUNCTION brake();
	SELECT queen.configure('q', '{"retention": 0}')});
advance_clock(61);
eventually('SELECT count(*) < 2999 FROM queen.log_segments');
my $first_keeper = wait_until(sub { ask("SELECT pid FROM $keeper") }, 'a keeper');
for my $database (qw(postgres other))
{
	$node->safe_psql($database, q{SELECT queen.push('timed', '1', delay => '10 ms')});
	$node->poll_query_until($database, 'SELECT count(*) = 0 FROM queen.log_timers') or die 'no timer';
	is(ask('SELECT count(*) > 1000 FROM queen.log_segments'), 't', "a timer of $database does not wait for the backlog");
}
isnt(ask("SELECT pid FROM $keeper"), $first_keeper, "for that, the keeper's turn was cut short");
advance_clock(601);
ok(eventually($is_behind), 'a keeper that is too slow is a problem');
ask('DELETE FROM slow');
ok(eventually("SELECT count(*) <= 2 AND NOT ($is_behind) FROM queen.log_segments"), 'retention goes on after its turn was cut short, and catches up');

$_->quit for $session, $locker;
check_log($node);
done_testing();
