# Jobs and dead letters that 1.4 has stored with its default expiry outlast a year: before the update, after it, and in a dump or
# an export.
# tier: long
# releases: 1.1 1.4
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use OldRelease;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Year;

need_releases(qw(1.1 1.4));

# the test fires the timers and cleans up, so that it knows when both have happened
my $node = with_clock(sub { new_old_node('year', '1.1', no_extension => 1, settings => clock_settings() . "queen.databases = none\n") });
my $dump = PostgreSQL::Test::Utils::tempdir . '/dump';

sub jobs { return $node->safe_psql($_[0], "SELECT string_agg(message #>> '{}', ' ' ORDER BY message) FROM $_[1]") }

# version 1.1 did not record whether an expiry was chosen
$node->safe_psql('postgres', 'CREATE DATABASE oldest');
$node->safe_psql('oldest', <<~'END');
	CREATE EXTENSION queen VERSION '1.1';
	SELECT queen.enqueue('jobs', '"rejected"');
	SELECT queen.reject(message_id, receipt, '1 hour') FROM queen.dequeue('jobs');
	SELECT queen.enqueue('jobs', '"ready"'), queen.enqueue('jobs', '"day"', ttl => '1 day');
	SELECT queen.create_queue('chosen', 'work', '{"message_ttl": "7 days"}'), queen.enqueue('chosen', '"week"');
	END

with_clock(sub { restart_on($node, '1.4') });
$node->safe_psql('postgres', q{CREATE EXTENSION queen VERSION '1.4'});
fill_waiting_work($node);
$node->safe_psql('postgres', q{CREATE TABLE exported AS SELECT string_agg(line, E'\n') AS lines FROM queen.export_queue('jobs') line});
system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres'));
with_clock(sub { $node->restart });    # a template must have no sessions
$node->safe_psql('oldest', 'CREATE DATABASE not_updated TEMPLATE postgres');

with_clock(sub { restart_on($node, 'today') });
$node->safe_psql($_, 'ALTER EXTENSION queen UPDATE') foreach qw(postgres oldest);
restore_copy($node, $dump, 'restored');
let_a_year_pass($node, qw(postgres restored not_updated oldest));

foreach my $database (qw(postgres restored))
{
	check_chosen_ends($node, $database, $database);
	is($node->safe_psql($database, q{SELECT count(*) FROM queen.messages WHERE expires_by_id IS NOT FALSE AND expires_at < now()}), 0,
		"$database: the clean-up has taken the old expiries out of its index");
	check_waiting_work($node, $database, $database);
}
check_waiting_work($node, 'not_updated', 'not updated');
$node->safe_psql('not_updated', 'ALTER EXTENSION queen UPDATE');
advance_clock(3600);    # until the clean-up reads its index from the bottom again
$node->safe_psql('not_updated', 'CALL queen.maintain()');
check_chosen_ends($node, 'not_updated', 'updated late');

is(jobs('oldest', 'queen.messages'), 'ready rejected', 'of the jobs of 1.1, those without a chosen time to live are left');
$node->safe_psql('restored', "SELECT queen.drop_queue('jobs');\nCALL queen.maintain();\nSELECT queen.import_queue('imported', lines, new_ids => true) FROM exported");
is(jobs('restored', q{queen.list_jobs('imported', 'ready, retrying')}), 'abandoned keyed postponed ready retrying', 'as of those in an export');

check_log($node);
$node->stop;
done_testing();
