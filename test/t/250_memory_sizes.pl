# Sizes of shared memory follow from shared_buffers, unless they are set.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('sizes', no_extension => 1, settings => "shared_buffers = 128MB\nqueen.dedup_size = -1\nrestart_after_crash = on\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $sizes = q{SELECT string_agg(current_setting('queen.' || name), ' ') FROM unnest('{dedup_size, hotlist_size, limits_size,
	partition_cache_size, state_queues, state_groups, state_consumers}'::text[]) name};
my $reserved = q{SELECT string_agg((size >> 20)::text, ' ' ORDER BY name) FROM pg_shmem_allocations WHERE name = 'queen hotlist'};

# Reload with more settings, and return those that need a restart.
sub pending_after
{
	my ($settings, $marker) = @_;
	my $session = background($node);

	$node->append_conf('postgresql.conf', "$settings\nqueen.timer_batch = $marker");
	$node->reload;
	wait_until(sub { $session->query_safe('SHOW queen.timer_batch') eq $marker }, 'the reload');
	my $pending = $session->query_safe('SELECT ARRAY(SELECT name FROM pg_settings WHERE pending_restart ORDER BY 1)');
	$session->quit;
	return $pending;
}

is($sql->($sizes), '8MB 8MB 6MB 4MB 10000 10000 100000', 'a small server has small caches, and room for all statistics');
is($sql->($reserved), '8', '... and reserves its hot-list');
is($sql->(q{SELECT setting, boot_val, context, min_val, max_val FROM pg_settings WHERE name = 'queen.state_job_types'}),
	'1500|-1|postmaster|-1|1000000', '... and the fewest job types');
is(pending_after('queen.limits_size = -1', 1), '{}', 'a reload finds -1 unchanged');
is(pending_after("shared_buffers = 576MB\nqueen.hotlist_size = 3MB", 2),
	'{queen.hotlist_size,shared_buffers}', '... and other values pending');
kill_and_revive($node, $sql->(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'}));
is($sql->($reserved), '8', 'a crash does not apply them');
$node->restart;
is($sql->($sizes), '68MB 3MB 19MB 34MB 10000 10000 100000', 'sizes grow with shared_buffers, unless they are set');
is($sql->($reserved), '3', 'a size that is set is reserved in full');
like(($node->psql('postgres', 'ALTER SYSTEM SET queen.state_queues = 0'))[2], qr/must be -1 or at least 64\./, 'too small a size is refused');
$node->append_conf('postgresql.conf', "shared_buffers = 1100MB\nqueen.hotlist_size = -1");
$node->restart;
is($sql->($sizes), '128MB 64MB 32MB 64MB 10000 10000 100000', 'a large server has the full sizes');
is($sql->($reserved), '64', '... and reserves them');

check_log($node);
$node->stop;
done_testing;
