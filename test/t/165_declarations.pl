# An application sets up its own queues: queen.declare_queue and queen.describe_queues.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(collector));    # the test runs it by hand

my $node = new_node('declarations');

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub as { return sql("SET ROLE $_[0]; $_[1]"); }
sub call { return "SELECT FROM queen.declare_queue('$_[0]', '${\($_[2] // 'work')}', '$_[1]')"; }
sub configure { sql("SELECT queen.configure('$_[0]', '$_[1]')"); }
sub option { return sql("SELECT options ->> '$_[1]' FROM queen.describe_queues('$_[0]')"); }

# The severities and SQLSTATEs that a statement reports.
sub reports
{
	my ($role, $statement) = @_;

	return join ' ', ($node->psql('postgres', "\\set VERBOSITY sqlstate\nSET ROLE $role; $statement"))[2] =~ /([A-Z]+):  (\w{5})/g;
}
sub declare { my $role = shift; return reports($role, call(@_)); }

sql(q{
	CREATE ROLE app; CREATE ROLE blue IN ROLE app; CREATE ROLE green IN ROLE app; CREATE ROLE other; CREATE ROLE sender; CREATE ROLE reader;
	CREATE ROLE mixed IN ROLE sender, reader; CREATE ROLE grouped; CREATE ROLE ops;
	SELECT queen.grant_producer('app', queue_prefix => 'app.'), queen.grant_consumer('app', queue_prefix => 'app.'),
		queen.grant_producer('other'), queen.grant_consumer('other'), queen.grant_producer('sender'), queen.grant_consumer('reader', 'shared'),
		queen.grant_producer('grouped'), queen.grant_consumer('grouped', consumer_group => 'g'), queen.grant_admin('ops', queue_prefix => 'app.')});

# who may
is(declare('blue', 'app.jobs', '{"max_in_flight": 10, "message_ttl": "1 day"}'), '', 'a member of a role that produces and consumes declares options');
is(option('app.jobs', 'max_in_flight') . option('app.jobs', 'message_ttl'), '101 day', 'they are in force');
is(declare('blue', 'foreign', '{}'), 'ERROR 42501', 'not outside of its prefix');
is(declare('sender', 'sent', '{}') . declare('sender', 'sent', '{"max_in_flight": 1}'), 'ERROR 42501', 'a producer declares only the kind');
is(declare('reader', 'shared', '{}'), 'ERROR 42501', 'a consumer nothing');
is(declare('mixed', 'shared', '{"max_in_flight": 1}') . declare('mixed', 'sent', '{"max_in_flight": 1}'), 'ERROR 42501', 'the rights may come from two roles, for the same queue');
is(declare('grouped', 'events', '{"lease_time": 5}', 'log'), 'ERROR 42501', 'one consumer group is not enough');
is(reports('app', 'SET queen.auto_create = off; ' . call('app.new', '{"max_in_flight": 1}')), 'ERROR 42704', 'queen.auto_create applies');
is(reports('none', 'SET queen.max_queues = 1; SET ROLE app; ' . call('app.new', '{"max_in_flight": 1}')), 'ERROR 53400', 'and queen.max_queues');
is(join(' ', map { declare('app', 'app.new', $_) } '{"nonsense": 1}', '{"max_in_flight": 0}', '[]', 'null'), join(' ', ('ERROR 22023') x 4), 'bad options are refused');
is(option('app.new', 'max_in_flight'), '', 'and create nothing');

# options that delete
is(declare('green', 'app.jobs', '{"message_ttl": "2 days"}') . option('app.jobs', 'message_ttl'), '2 days', 'the queue belongs to the role that has the grant');
is(declare('other', 'app.jobs', '{"message_ttl": 1, "dead_retention": 0, "visibility_timeout": 60}'), 'WARNING 01007 WARNING 01007', 'another role is warned');
is(join(',', map { option('app.jobs', $_) } qw(message_ttl dead_retention visibility_timeout)), '2 days,off,00:01:00', 'and sets only what deletes nothing');
configure('app.jobs', '{"dead_retention": null}');
is(option('app.jobs', 'dead_retention'), 'off', 'nothing is kept of its attempt');
is(declare('ops', 'app.jobs', '{"dead_retention": "3 days"}') . option('app.jobs', 'dead_retention'), '3 days', 'an admin may declare them');
as('sender', "SELECT queen.push('app.log', '1'), queen.enqueue('app.old', '1')");
is(declare('app', 'app.log', '{"retention": 0}', 'log') . option('app.log', 'retention'), 'WARNING 01007off', 'a declaration does not adopt a queue that exists');
is(declare('app', 'app.old', '{"message_ttl": "off"}') . sql("SELECT message_ttl FROM queen.queues WHERE name = 'app.old'"), '', 'not even with the default');
is(declare('app', 'app.old', '{"keep_finished": "1 day"}') . declare('app', 'app.old', '{"keep_finished": "off"}'), 'WARNING 01007', 'it can start a history there, but not end one');
is(declare('app', 'app.later', '{}') . declare('app', 'app.later', '{"message_ttl": 60}'), '', 'options can follow in a later version');

# an admin prevails
configure('app.jobs', '{"max_in_flight": 2, "retry_delay": "exponential"}');
is(declare('app', 'app.jobs', '{"max_in_flight": 10}') . option('app.jobs', 'max_in_flight'), 'NOTICE 000002', "a restart keeps an admin's change");
declare('app', 'app.jobs', $_) for '{"max_in_flight": 2}', '{"max_in_flight": null}', '{"max_in_flight": 20, "retry_delay": 5}';
is(option('app.jobs', 'max_in_flight') . option('app.jobs', 'retry_delay'), '2exponential', 'and so do new declarations');
configure('app.jobs', '{"max_in_flight": null}');
is(option('app.jobs', 'max_in_flight'), 20, 'a null restores the declared value');
is(declare('app', 'app.jobs', '{"max_in_flight": null}') . option('app.jobs', 'max_in_flight'), 'off', 'which the application can take back');
sql(q{SELECT queen.create_queue('app.made', 'work', '{"rate_limit": "off", "max_delivery_attempts": 5, "retry_delay_max": 2}')});
declare('app', 'app.made', '{"rate_limit": 1, "max_delivery_attempts": 1, "retry_delay_base": 30}') for 1 .. 2;
is(join(',', map { option('app.made', $_) } qw(rate_limit max_delivery_attempts retry_delay_base)), 'off,5,00:00:02', 'options from before the first declaration prevail, too');

# many at once
my ($migration, $starter) = map { background($node) } 1 .. 2;
my $wanted = call('app.race', '{"max_in_flight": 3, "message_ttl": 60}');
$migration->query_safe("SET ROLE blue; BEGIN; $wanted");
$starter->query_until(qr/sent/, "\\echo sent\nSET ROLE other; BEGIN; $wanted;\n");
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'", 'a second creator waits');
$migration->query_safe('COMMIT');
is($starter->query_safe('SELECT pg_current_xact_id_if_assigned() IS NULL; COMMIT'), 't', 'and then has nothing to write');
$migration->query_safe('BEGIN; ' . call('app.race', '{"visibility_timeout": 5}'));
is(as('green', "BEGIN; ${\call('app.race', '{\"message_ttl\": \"1 min\"}')}; SELECT pg_current_xact_id_if_assigned() IS NULL; COMMIT"), 't',
	'a declaration that changes nothing waits for nobody');
$migration->query_safe(qq{ROLLBACK; RESET ROLE; BEGIN; SELECT queen.configure('app.race', '{"max_in_flight": 1}')});
$starter->query_until(qr/sent/, "\\echo sent\nSET client_min_messages = warning; ${\call('app.race', '{\"max_in_flight\": 9}')};\n");
wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'", 'a change waits for an admin');
$migration->query_safe('COMMIT');
$starter->query_safe('');
is(option('app.race', 'max_in_flight'), 1, 'who prevails');
$_->quit for $migration, $starter;

# what it sees
is(as('green', 'SELECT string_agg(queue, \' \') FROM queen.describe_queues()'), 'app.jobs app.later app.log app.made app.old app.race', 'a role lists its queues');
is(reports('green', "SELECT queen.describe_queues('shared')"), 'ERROR 42501', 'and no others');
is(as('grouped', 'SELECT count(*) FROM queen.describe_queues()'), 0, 'a single group has none');
is(as('app', "SELECT declared, messages FROM queen.describe_queues('app.later')"), '{"message_ttl": "00:01:00"}|', 'sizes are unknown before a collection');
sql("SELECT queen.enqueue('app.old', '2', priority => 'high'), queen.enqueue('app.old', '3', delay => '1 h'); SELECT queen.dequeue('app.old', 1, '1 h')");
sql('SELECT queen.collect()');
is(as('app', "SELECT queue, kind, messages, in_flight, scheduled, dead FROM queen.describe_queues() WHERE messages > 0"), "app.log|log|1|0||0\napp.old|work|2|1|1|0", 'then both kinds have them');
is(sql("SELECT queen.purge_queue('app.old'); SELECT messages IS NULL FROM queen.describe_queues('app.old')"), "t\nt", 'until a purge');
is(sql("SET queen.tenant = '123e4567-e89b-12d3-a456-426614174000'; SELECT count(*) FROM queen.describe_queues()"), 0, 'other tenants see nothing');

is(sql('SELECT count(*) FROM queen.verify()'), 0, 'verify finds nothing');
check_log($node);
done_testing();
