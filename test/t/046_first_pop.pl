# The first pop of a group, in a transaction that stays open or fails: it holds up nobody, and what fails is counted from the first message on.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('first_pop', settings => "queen.databases = 'none'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

$sql->("SELECT queen.create_queue(q, options => '{\"retry_delay\": 0, \"max_deliveries\": 5}') FROM unnest('{n,open,own,slots}'::text[]) q");

# ---- a message that always fails ----

$sql->("SELECT queen.push('n', '\"poison\"'), queen.push('n', '1')");
my $fails = sub { return $sql->("BEGIN; SELECT coalesce(string_agg(attempt::text, ' '), '') FROM queen.pop('n', 'new', auto_ack => true); ROLLBACK") };
is(join(', ', map { $fails->() } 1 .. 5), '1, 2, 3, 4, 5', 'the first message of a new group is counted');
$sql->("SELECT count(*) FROM queen.pop('n', 'new', auto_ack => true)");
is($sql->("SELECT message, attempts FROM queen.search_dead('n')"), '"poison"|5', '… and dies after max_deliveries');
is($sql->("SELECT message FROM queen.pop('n', 'new', auto_ack => true)"), '1', '… and the group goes on');

# ---- others of the group ----

$sql->("SELECT queen.push('open', to_jsonb(n), 'p' || n) FROM generate_series(1, 3) n");
my $first = background($node);
$first->query('BEGIN');
like($first->query("SELECT message FROM queen.pop('open', 'new', auto_ack => true)"), qr/[123]/, 'a transaction that does not end takes a message as a new group');
is($sql->("SELECT count(*) FROM queen.pop('open', 'new', max_messages => 10, max_partitions => 10, auto_ack => true)"), '2', '… and another consumer all others meanwhile');
$first->query('ROLLBACK');
is($sql->("SELECT attempt FROM queen.pop('open', 'new', auto_ack => true)"), '2', '… and then what was given back');
$first->quit;

# fifty that come at once make one group, and none of them waits for another's work; a pop that does not wait may find
# nothing while the others fill the group's ring and check out its candidates
$sql->("SELECT queen.unsubscribe('open', 'new')");
$sql->("SELECT queen.push('open', to_jsonb(n), 'q' || n) FROM generate_series(1, 50) n");
my $gate = background($node);
my $until_blocked = sub { wait_for_sql($node, "SELECT count(*) = $_[0] FROM pg_locks WHERE NOT granted AND $_[1]", $_[2]) };
my $at_gate = "locktype = 'advisory' AND (classid, objid, objsubid) = (0, 1, 1)";
$gate->query('SELECT pg_advisory_lock(1)');
my $load = load($node, '-c 50 -j 2 -t 1', crowd => "BEGIN;\nSELECT count(*) FROM queen.pop('open', 'crowd', auto_ack => true);\nSELECT pg_advisory_xact_lock_shared(1);\nCOMMIT;\n");
$until_blocked->(50, $at_gate, 'all fifty to have popped before one commits');
$gate->query('SELECT pg_advisory_unlock(1)');
finish_load($load, 'fifty consumers of a new group at once');
is($sql->("SELECT count(*) FROM queen.log_groups WHERE name = 'crowd'"), '1', '… make one group');
cmp_ok($sql->("SELECT 53 - count(*) FROM queen.pop('open', 'crowd', max_messages => 100, max_partitions => 100, auto_ack => true)"), '>=', 25, '… and most of them got something');

# one that comes while the group is being created waits for that, and gets something
$sql->(<<'SQL');
SELECT queen.unsubscribe('open', 'crowd');
CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END$$;
CREATE TRIGGER linger AFTER INSERT ON queen.log_groups FOR EACH ROW EXECUTE FUNCTION linger();
SQL
$gate->query('SELECT pg_advisory_lock(1)');
# it names a partition, so that the second one does not find it filling the ring
$load = load($node, '-c 1 -t 1', first => "SELECT count(*) FROM queen.pop('open', 'slow', partition => 'p1', auto_ack => true);\n");
$until_blocked->(1, $at_gate, 'the group to be half created');
my $second = background($node);
$second->query_until(qr/popping/, "\\echo popping\nSELECT count(*) AS got FROM queen.pop('open', 'slow', auto_ack => true) \\gset\n");
$until_blocked->(2, 'true', 'the second pop to wait');
$gate->quit;
is($second->query('SELECT :got'), '1', 'a pop while the group is being created');
$second->quit;
finish_load($load, '… by the first one');
$sql->('DROP TRIGGER linger ON queen.log_groups');

# ---- where nobody else can create it ----

is($sql->("BEGIN; SELECT queen.create_queue('unseen'); SELECT queen.push('unseen', '1'); SELECT count(*) FROM queen.pop('unseen', 'g'); COMMIT; SELECT message FROM queen.pop('unseen', 'g')") =~ s/\s+/ /gr, ' ' . $sql->("SELECT message_id FROM queen.peek('unseen')") . ' 0 1', 'a queue that is not committed');
is($sql->("BEGIN; LOCK TABLE queen.log_groups; SELECT count(*) FROM queen.pop('own', 'g'); COMMIT; SELECT consumer_group FROM queen.list_groups('own')"), "0\ng", 'a transaction that has locked the table');
$node->append_conf('postgresql.conf', "max_worker_processes = 0\n");
$node->restart;
$sql->("SELECT queen.push('slots', '1')");
is($sql->("SELECT message FROM queen.pop('slots', 'g', auto_ack => true)"), '1', 'a server without slots for workers');

check_cursors($node);
check_log($node, qr/lock timeout/);
$node->stop;
done_testing;
