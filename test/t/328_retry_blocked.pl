# queen.retry_blocked ends a group's retry delays, whatever caused them, and wakes its consumers.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Queen;
use Test::More;

my $node = workers_node('retry_blocked', settings => 'queen.hotlist_reseed_interval = 0');

sub error_of { return ($node->psql('postgres', $_[0], extra_params => [ '-v', 'VERBOSITY=verbose' ]))[2]; }
sub retry { return "SELECT queen.retry_blocked('$_[0]', 'g', '{${\($_[1] // '')}}');"; }
sub many { return "FROM queen.pop_many('$_[0]', '${\($_[1] // 'g')}', 2000, max_partitions => 1000)"; }
sub blocked { return sql("SELECT string_agg(blocked::text, ' ') FROM queen.list_groups('$_[0]')"); }
sub delivered { return sql("SELECT string_agg(concat_ws('/', partition, first_offset, attempt), ' ' ORDER BY partition) " . many($_[0])); }

# Each partition gets two messages.
sub create
{
	my ($queue, $partitions) = @_;

	sql(qq{SELECT queen.create_queue('$queue', options => '{"retry_delay": "1 h"}'), queen.subscribe('$queue', 'g');
		SELECT count(*) FROM generate_series(1, $partitions) n, queen.push_batch('$queue', '[1, 2]', n::text)});
}

sub fail_all { sql("DO \$\$ BEGIN LOOP PERFORM queen.nack(lease, error => 'broken') " . many(@_) . '; EXIT WHEN NOT FOUND; COMMIT; END LOOP; END $$'); }

create('q', 3);
sql(q{SELECT queen.subscribe('q', 'other')});
fail_all('q', $_) foreach 'g', 'other';
is(sql('BEGIN;' . retry('q') . 'ROLLBACK') . blocked('q') . delivered('q'), '33 3', 'a rollback undoes the call');
is(sql(retry('q', '"partition": "2"')) . ' ' . delivered('q'), '1 2/0/2', 'the option selects a partition');
is(sql(retry('q') x 2), "2\n0", 'it counts those that were blocked');
is(join(' ', sort map { delivered('q') } 1 .. 2), '1/0/2 3/0/2', 'their failed messages come first, with their counts');
is(blocked('q'), '0 3', 'other groups go on waiting');

create('rolled', 2);
sql('BEGIN; SELECT count(*) ' . many('rolled') . '; ROLLBACK');
is(delivered('rolled') . sql(retry('rolled') x 2), "2\n0", 'it ends the delay after a rollback');
is(join(' ', sort map { delivered('rolled') } 1 .. 2), '1/0/2 2/0/2', 'whose messages keep their counts, and come alone');

create('woken', 1);
fail_all('woken');

my $wait = start_wait(new_worker(), 'woken/g', 5);
my $other = background($node);

$other->query_safe('BEGIN;' . retry('woken'));
is(sql(retry('woken')), 0, 'it does not wait for another transaction');
$other->query_safe('COMMIT');
$other->quit;
is(finish_wait($wait)->{deliveries}[0]{attempt}, 2, 'the commit wakes a consumer');

# More than a transaction notes one by one.
create('wide', 12000);
fail_all('wide');
is(sql('BEGIN ISOLATION LEVEL SERIALIZABLE;' . retry('wide') . 'COMMIT'), 12000, 'it works for many partitions');
is(sql(q{SELECT json_array_length(queen.worker_take(NULL, '{wide}', '{g}', 1000) -> 'deliveries');} x 12), join("\n", (1000) x 12), 'which are all delivered');

sql(q{CREATE ROLE consumer; CREATE ROLE keeper; SELECT queen.grant_consumer('consumer'), queen.grant_admin('keeper'), queen.create_queue('jobs', 'work')});
is(sql(q{SET ROLE keeper; SELECT queen.retry_blocked('q', 'other')}), 3, 'an admin may call it');
like(error_of('SET ROLE consumer;' . retry('q')), qr/42501/, 'a consumer may not');
like(error_of(q{SET queen.tenant = '00000000-0000-0000-0000-000000000001';} . retry('q')), qr/42704: queue "q"/, 'another tenant does not see the queue');
like(error_of(retry('jobs')), qr/42809.*run_job/s, 'a work queue is refused');
like(error_of(q{SELECT queen.retry_blocked('q', 'x')}), qr/42704.*"x"/, 'so is an unknown group');
like(error_of(retry('q', '"partition": "x"')), qr/42704.*"x"/, 'an unknown partition');
like(error_of(retry('q', '"partitions": "1"')), qr/22023.*"partitions"/, 'and an unknown option');

check_cursors($node);
check_log($node);
done_testing();
