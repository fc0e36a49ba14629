# What queen.status() says when timers, cleaning or the hot-list are switched off, or stand still for want of worker slots.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Workers;

my $node = new_node('status', settings => "queen.maintain_interval = 60\n");
# Polls, because a worker without a slot is "starting" for a moment whenever the launcher tries again.
my $says = sub {
	my ($expected, $what) = @_;

	ok($node->poll_query_until('postgres', "SELECT string_agg(concat_ws(' ', item, state, substring(hint FROM '(?:queen\\.|max_)\\w+')), ', ') FROM queen.status()
		WHERE item IN ('launcher', 'worker_slots', 'timers', 'cleaning', 'hotlist')", $expected), $what);
};

come($node, 'postgres', 'the workers');
$says->('launcher running, worker_slots enough', 'all is on');
like(($node->psql('postgres', 'ALTER SCHEMA queen RENAME TO mq'))[2], qr/cannot rename schema "queen"/, 'the schema keeps its name');

$node->safe_psql('postgres', q{SELECT queen.subscribe('orders', 'billing'); SELECT queen.pop('orders', 'billing'); SELECT queen.push('orders', '1');
	ALTER SYSTEM SET queen.log_hotlist = on; SELECT pg_reload_conf()});
$node->wait_for_log(qr/hot-list: database.*\(queue /s);
like(slurp_file($node->logfile), qr/ walks a second\n.*: 1 ready, [^\n]* \(queue "orders", group "billing"\)/s, "the hot-list's log has a rate and names");

$node->append_conf('postgresql.conf', "queen.timers = off\nqueen.maintain_interval = 0\nqueen.hotlist_size = 0\n");
$node->restart;
come($node, 'postgres', 'the workers');
$says->('launcher running, worker_slots enough, timers off queen.timers, cleaning off queen.maintain_interval, hotlist off queen.hotlist_size',
	'what is switched off is named, with its setting');

$node->append_conf('postgresql.conf', "queen.timers = on\nqueen.maintain_interval = 60\nqueen.hotlist_size = 64MB\nqueen.hotlist = off\n");
$node->restart;
come($node, 'postgres', 'the workers');
$says->('launcher running, worker_slots enough, hotlist off queen.hotlist', 'the hot-list has two switches');

# room for the three of them, and for no other
$node->append_conf('postgresql.conf', "queen.hotlist = on\nmax_worker_processes = 3\nqueen.max_workers = 3\nmax_logical_replication_workers = 0\n");
$node->restart;
come($node, 'postgres', 'the workers');
$says->('launcher running, worker_slots exhausted max_worker_processes', 'all slots are taken');

# the launcher and a keeper, and no pulse
$node->append_conf('postgresql.conf', "max_worker_processes = 2\n");
$node->restart;
ok($node->poll_query_until('postgres', "SELECT count(*) = 1 FROM queen.status() WHERE item = 'pulse' AND detail ~ 'no process'"), 'no slot for the pulse');
foreach my $n (1, 2)
{
	$node->safe_psql('postgres', "SELECT queen.schedule('later', 'k', '1', now() - interval '$n h')");
	ok($node->poll_query_until('postgres', "SELECT count(*) = 0 FROM queen.log_timers"), "the keeper delivers timer $n");
}
$says->('launcher running, worker_slots exhausted max_worker_processes', 'and timers are no problem');
is(($node->psql('postgres', "SELECT queen.push('later', '1', delay => '1 h')"))[2], '', 'no warning while the keeper delivers timers');

$node->append_conf('postgresql.conf', "max_worker_processes = 1\n");
$node->restart;
ok($node->poll_query_until('postgres', "SELECT count(*) = 1 FROM queen.status() WHERE item = 'keeper' AND state = 'no slot'"), 'no slot for the keeper');
$says->('launcher running, worker_slots exhausted max_worker_processes, timers stopped max_worker_processes', 'timers stand still for want of a slot');
foreach my $call ("enqueue('jobs', '1', delay => '1 h')", "push('later', '1', delay => '1 h')", "schedule('later', 'k', '1', delay => '1 h')",
	"declare_cron('later', 'k', '\@daily', '1')")
{
	my $warnings = ($node->psql('postgres', "SELECT queen.$call; SELECT queen.$call"))[2];

	is(scalar(() = $warnings =~ /WARNING:  no background worker delivers timers/g), 1, "$call warns, once in a session");
}

# not even the launcher: nobody counts who waits
$node->append_conf('postgresql.conf', "max_worker_processes = 0\n");
$node->restart;
$says->('launcher no slot max_worker_processes, worker_slots exhausted max_worker_processes, timers stopped max_worker_processes', 'no slot for the launcher');

$node->stop;
done_testing;
