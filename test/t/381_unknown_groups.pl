# Only a log's first group is created by the way, since a slip would get all old events again.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('unknown_groups');

sub groups { return sql(q{SELECT string_agg(consumer_group, ' ' ORDER BY consumer_group) FROM queen.list_groups('log')}); }

send_to('log', 1);
is(sql(q{SELECT count(*) FROM queen.pop('log', 'billing', auto_ack => true)}), 1, 'a pop creates the first group');
sql(q{SELECT queen.subscribe('log', 'removed'), queen.unsubscribe('log', 'removed')});
like(error_as('app', "SELECT queen.$_"), qr/42704: queue "log" has no consumer group.*HINT: .*queen.subscribe/s, "$_ is refused")
	for q{pop('log', 'Billing')}, q{pop('log')}, q{pop('log', 'removed', wait => '1 h')}, q{pop_many('log', 'Billing')}, q{declare_handler('log', 'act(jsonb)')};
is(groups(), 'billing', 'and creates nothing');

sql_as('app', q{SELECT queen.declare_handler('log', 'act(jsonb)', 'handled'), queen.subscribe('log', 'default'),
	queen.worker_declare(NULL, '{"sources": [{"queue": "log", "group": "worked"}]}')});
is(groups(), 'billing default handled worked', 'handlers, workers and subscribe create the groups that they name');
like(error_as('app', q{SELECT queen.declare_handler('log', 'act(jsonb)')}), qr/55000: function \S+ already handles group "handled"/,
	'a declaration that forgets its group does not handle each event twice');
is(sql_as('app', q{SELECT queen.declare_handler('log', 'act(jsonb)', 'default'), queen.declare_handler('log', 'act(jsonb)')}), 't|f', 'a second group must be named once');

check_log($node);
done_testing();
