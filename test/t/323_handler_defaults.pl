# The option "defaults" of queen.declare_handler.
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

my $safer = '{"defaults": "1.4"}';

send_failing($_) foreach qw(plain safer);
sql('CREATE ROLE modest LOGIN; SELECT queen.grant_handlers(r), queen.grant_consumer(r) FROM text($$modest$$) r');
sql_as('modest', declaration('plain', '{}') . ';' . declaration('safer', $safer));
await(q{count(*) = 2 FROM queen.list_jobs('plain', 'dead')});
await(q{count(*) = 2 FROM queen.list_jobs('safer', 'retrying') WHERE attempts >= 5});
is(attempts("'safer'"), '25|library', 'with the defaults of 1.4, jobs outlive their fifth attempt');
$node->wait_for_log(qr/queue "plain" has used up the default retries.*\n.*"defaults": "1.4"/);
unlike(slurp_file($node->logfile), qr/queue "safer" has used up/, 'only a handler without them gets the warning');

is(sql_as('modest', join(';', (declaration('plain', $safer)) x 2)), "t\nf", 'adding them to a handler is a change, once');
sql(q{SELECT queen.configure('plain', '{"max_delivery_attempts": 3}')});
is(attempts("'plain'"), '3|admin', "an admin's option prevails");

sql_as('modest', declaration('log', $safer) . q{; SELECT queen.subscribe('log', 'other')});
is(attempts("'log', 'g'") . ' ' . attempts("'log', 'other'"), '"unlimited"|library 5|server', "in a log, the handler's group waits at a failure, and no other");
sql_as('modest', declaration('log', '{"defaults": "1.4", "retries": "standard"}'));
is(attempts("'log', 'g'"), '1000|library', 'unless it chooses the standard retries');
like(error_as('app', declaration('own', '{"retries": "unlimited"}')), qr/22023: unlimited retries are only for a log/, 'jobs cannot wait for good');

sql_as('app', declaration('own', $_)) foreach '{"defaults": "1.4", "retries": "queue"}', '{"defaults": "1.3"}';
is(attempts("'own'"), '5|server', 'a given option prevails, and the defaults of 1.3 change nothing');
sql_as('app', declaration('new', '{"retries": "standard"}'));
is(attempts("'new'"), '25|library', 'the option works alone, and on a new queue');

like(error_as('app', declaration('own', '{"defaults": "1.5"}')), qr/22023: invalid value for option "defaults": "1.5"/, 'an unknown version is refused');
like(error_as('modest', declaration('missing', $safer)), qr/42704: queue "missing" does not exist/, 'so are retries that could not be stored');

check_log($node);
done_testing();
