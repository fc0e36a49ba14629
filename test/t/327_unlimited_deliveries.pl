# A partition waits at a failing message until it succeeds or is skipped.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Handlers;
use Queen;
use Test::More;

my $node = with_clock(sub { handlers_node('unlimited', settings => clock_settings()) });

sub create { sql(qq{SELECT queen.create_queue('$_[0]', options => '{"max_deliveries": "unlimited"${\($_[1] // '')}}'); SELECT queen.push_batch('$_[0]', '[1, 2]')}); }
sub pop_as { return "SELECT $_[1] FROM queen.pop('$_[0]', '${\($_[2] // 'default')}');"; }
sub dead_count { return sql("SELECT count(*) FROM queen.search_dead('$_[0]')"); }
sub blocked { return sql("SELECT $_[1] FROM queen.list_blocked('$_[0]')"); }
sub option { return sql("SELECT value, source FROM queen.list_options($_[0]) WHERE name ^@ 'max_deliver'"); }
sub declaration { return qq{SELECT queen.worker_declare(NULL, '{"sources": [$_[0]], "defaults": $_[1]}')}; }

# Through an export, since no call can set the count.
sub copy_with_attempts
{
	sql(qq{SELECT queen.import_queue('$_[1]', string_agg(regexp_replace(l, '"attempts": ?\\d+', '"attempts": $_[2]'), E'\\n')) FROM queen.export_queue('$_[0]') l});
}

create('q', ', "retry_delay": 0');
is(option("'q'"), '"unlimited"|admin', 'the option prints as it was given');
like(error_as('app', qq{SELECT queen.configure('q', '{"max_deliveries": $_}')}), qr/22023.*or "unlimited"/s, "$_ is refused, and the error names the word")
	foreach '"forever"', 1001, 2147483647, -1;

sql(q{DO $$ BEGIN FOR i IN 1..999 LOOP PERFORM queen.nack(lease) FROM queen.pop('q'); COMMIT; END LOOP; END $$});
is(sql(pop_as('q', q{message, attempt, queen.nack(lease, error => 'broken')})), '1|1000|retry', 'the thousandth failure makes no dead letter');
is(blocked('q', 'attempts, error'), '1000|broken', 'from then on, it is retried at most once a second');
advance_clock(2);
is(sql(q{SELECT d ->> 'attempt', d ->> 'is_last', queen.release((d ->> 'lease')::uuid)
	FROM json_array_elements(queen.worker_take(NULL, '{q}', '{default}') -> 'deliveries') d}), '1001||t', 'a worker is told that more attempts follow');

copy_with_attempts('q', 'old', 1000000000);
is(option("'old'"), '"unlimited"|admin', 'an export has the option');
is(sql('BEGIN;' . pop_as('old', 'attempt') . 'ROLLBACK'), 1000000000, 'the count of attempts stops at a billion');
advance_clock(2);
is(sql(pop_as('old', 'attempt, queen.nack(lease)')), '1000000000|retry', 'also after a rollback');
sql(q{SELECT queen.import_queue('copy', string_agg(l, E'\n')) FROM queen.export_queue('old') l});
is(sql('SELECT count(*) FROM queen.verify()'), 0, 'such a count can be exported and verified');

is(sql(q{SELECT queen.skip('q', 'default', 'Default');} . pop_as('q', q{message, queen.nack(lease, dead => true)})), "0\n2|dead", 'skip and the consumer can bury');
sql(q{SELECT queen.configure('old', '{"max_deliveries": 5}')});
advance_clock(2);
is(sql(pop_as('old', 'message')) . dead_count('old'), 1, 'a limit that is set later applies');

# The delay doubles from an hour.
create('killer', ', "retry_delay_base": "1 h", "retry_delay_max": "12 h"');
sub after_expiry { advance_clock(31); return sql(pop_as('killer', 'attempt')); }
is(join(',', map { after_expiry() } 1 .. 4), '1,2,,', 'after two expired leases, a message waits');
is(blocked('killer', q{reason, error, blocked_until - clock_timestamp() BETWEEN '1 h' AND '2 h'}), 'retry delay|its last 2 leases have expired|t', 'the view says why');
advance_clock(2 * 3600);
is(join(',', map { after_expiry() } 1 .. 2), '3,', 'then it returns');
is(blocked('killer', q{blocked_until - clock_timestamp() BETWEEN '3 h' AND '4 h'}), 't', 'the delay grows');
is(sql(q{SELECT queen.retry_blocked('killer', 'default'); SELECT d ->> 'after_crash', d ->> 'alone_ms' IS NOT NULL
	FROM json_array_elements(queen.worker_take(NULL, '{killer}', '{default}') -> 'deliveries') d}), "1\ntrue|t", 'it can be ended, and the message still runs alone');

create('often', ', "retry_delay": 0');
sql(pop_as('often', 'attempt'));
my @hours = map {
	advance_clock(31);
	sql(pop_as('often', 'attempt'));
	my $hours = blocked('often', 'round(extract(epoch FROM blocked_until - clock_timestamp()) / 3600)');
	sql(q{SELECT queen.retry_blocked('often', 'default');} . pop_as('often', 'attempt'));
	$hours;
} 1 .. 18;
is("@hours[ 12 .. 17 ]", '1 2 5 9 12 12', 'even without a retry delay, a killer comes ever more rarely');

# What workers of 1.4 stored is written as a dump would.
sql(q{CREATE ROLE modest LOGIN; SELECT queen.grant_consumer('modest'); SELECT queen.create_queue('shared', options => '{"retry_delay": 0}'), queen.create_queue('jobs', 'work');
	SELECT queen.push('shared', '1'), queen.subscribe('shared', 'plain'), queen.subscribe('shared', 'stored');
	UPDATE queen.log_groups SET library_defaults = '{"max_deliveries": 1000, "retry_delay_base": 1000000, "retry_delay_max": 300000000, "retry_jitter": 20}' WHERE name = 'stored'});
is(option("'shared', 'stored'"), '"unlimited"|server', 'the limit that older workers have stored yields');
sql_as('modest', declaration('{"queue": "shared", "group": "hasty"}, {"queue": "jobs"}', '{"log": {"max_deliveries": 5}, "work": {"max_delivery_attempts": 10}}'));
sql(join('', map { pop_as('shared', 'queen.nack(lease)', $_) x 7 } 'plain', 'hasty'));
is(sql(q{SELECT consumer_group FROM queen.search_dead('shared')}), 'hasty', 'a group waits, unless its framework has chosen a limit');
sql_as('modest', declaration('{"queue": "shared", "group": "hasty"}, {"queue": "jobs"}', $_)) for '"standard"', '"unlimited"', 'null';
is(option("'shared', 'hasty'") . ' ' . option("'jobs'"), '5|library 10|library', 'a worker that names no retries changes none');
sql(q{SELECT queen.worker_declare(NULL, '{"defaults": {"log": {"max_deliveries": 3}},
	"sources": [{"queue": "shared", "group": "own", "defaults": {"log": {"max_deliveries": 4}}}, {"queue": "shared", "group": "next"}]}')});
is(option("'shared', 'own'") . ' ' . option("'shared', 'next'"), '4|library 3|library', "a source's own defaults prevail");

declare('log', queue => '"max_deliveries": "unlimited", "retry_delay": "1 h"');
sql('CREATE SEQUENCE tries; GRANT ALL ON tries TO app');
send_to('log', q{1, "do": "SELECT 1 / (nextval('tries') / 8)"}, 2);
foreach my $attempt (1 .. 7)
{
	await("attempts = $attempt AND reason = 'retry delay' FROM queen.list_blocked('log')");
	sql(q{SELECT queen.retry_blocked('log', 'default')});
}
is(await_effects('log', 2), '1 2', 'a SQL handler keeps the order through its failures');

check_log($node);
done_testing();
