# The retries that a handler gives its queue or group.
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
is(attempts("'jobs'"), '25|library', 'jobs outlive their fifth attempt');
sql(q{SELECT queen.configure('jobs', '{"max_delivery_attempts": 3}')});
is(attempts("'jobs'"), '3|admin', "an admin's option prevails");

sql(q{SELECT queen.subscribe('log', 'other')});
sql_as('modest', declaration('log', '{}'));
is(attempts("'log', 'g'") . ' ' . attempts("'log', 'other'"), '"unlimited"|library 5|server', "in a log, the handler's group waits at a failure, and no other");
is(sql_as('modest', join(';', (declaration('log', '{"retries": "standard"}')) x 2)), "t\nf", 'other retries are a change, once');
is(attempts("'log', 'g'"), '1000|library', 'and then the group gives up');
like(error_as('app', declaration('own', '{"retries": "unlimited"}')), qr/22023: unlimited retries are only for a log/, 'jobs cannot wait for good');

sql_as('modest', declaration('later', '{}'));
send_to('later', 1);
await_effects('later', 1);
is(attempts("'later'"), '25|library', 'a queue that is created after its handler gets them too');

is(sql_as('modest', declaration('jobs', '{"defaults": "1.4"}')), 'f', 'the option "defaults" changes nothing');
like(error_as('app', declaration('own', '{"defaults": "1.3"}')), qr/22023: invalid value for option "defaults": "1.3"/, 'and has no other value');

check_log($node);
done_testing();
