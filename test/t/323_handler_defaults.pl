# What a handler does unless it is told otherwise.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = handlers_node('defaults');

sub declaration { return "SELECT queen.declare_handler('$_[0]', 'act(jsonb)', " . ($_[0] eq 'log' ? "'g'" : 'NULL') . ", '$_[1]')"; }
sub attempts { return sql("SELECT value, source FROM queen.list_options($_[0]) WHERE name ^@ 'max_deliver'"); }

# Two jobs whose next attempt is their fifth, and fails.
sub send_failing
{
	sql(qq{SELECT queen.enqueue('$_[0]', '{"do": "SELECT 1 / 0"}') FROM generate_series(1, 2);}
		. "SELECT queen.retry(message_id, receipt, '0') FROM queen.dequeue('$_[0]', 2, '1 h');" x 4);
}

send_failing('jobs');
sql('CREATE ROLE modest LOGIN; SELECT queen.grant_handlers(r), queen.grant_consumer(r) FROM text($$modest$$) r');
sql_as('modest', declaration('jobs', '{}'));
await(q{count(*) = 2 FROM queen.list_jobs('jobs', 'retrying') WHERE attempts >= 5});
is(attempts("'jobs'"), '25|server', 'jobs outlive their fifth attempt');
sql(q{SELECT queen.configure('jobs', '{"max_delivery_attempts": 3}')});
is(attempts("'jobs'"), '3|admin', "an admin's option prevails");

sql_as('modest', declaration('log', '{}'));
is(sql_as('modest', declaration('log', qq{{"retries": "$_"}})) . attempts("'log', 'g'"), 'f"unlimited"|server', "the retries $_ change nothing")
	for qw(queue standard unlimited);
sql(q{SELECT queen.configure('log', '{"retry_delay": "1 h"}'); SELECT queen.push_bytes('log', 'no JSON')});
send_to('log', 1);
await(q{reason = 'retry delay' AND error ~ 'has bytes' FROM queen.list_blocked('log')});
is(effects('log') . sql(q{SELECT count(*) FROM queen.search_dead('log')}), 0, 'a partition waits at an event that its handler cannot read');
like(error_as('app', declaration('own', '{"retries": "unlimited"}')), qr/22023: unlimited retries are only for a log/, 'jobs cannot wait for good');

sql_as('modest', declaration('later', '{}'));
send_to('later', 1);
await_effects('later', 1);

send_to('later', '2, "do": "SELECT setseed(0.5)"', '3, "see": "random()"');
my $predicted = sql(q{DO 'BEGIN PERFORM setseed(0.5); END'; SELECT random()});
like(await_effects('later', 3), qr/^1 2 3=(?!\Q$predicted\E$)/, "a call's random() does not follow from an earlier call's seed");

is(sql_as('modest', declaration('jobs', '{"defaults": "1.4"}')), 'f', 'the option "defaults" changes nothing');
like(error_as('app', declaration('own', '{"defaults": "1.3"}')), qr/22023: invalid value for option "defaults": "1.3"/, 'and has no other value');

check_log($node);
done_testing();
