# A follower goes on after a crash, a failover or a restore, although transaction ids are used again.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('primary', streaming => 1, settings => "autovacuum = off\nqueen.databases = 'none'\nbgwriter_lru_maxpages = 0\nrestart_after_crash = on\nwal_writer_delay = 10s\n");

sub position { return $_[0]->safe_psql('postgres', q{SELECT resume_after FROM queen.follow('q', after => 'now')}); }
sub as_of_1_2 { return $_[0] =~ s/(:\w+){4}$//r; }

# Each message gets a transaction of its own.
sub push_each
{
	my ($server, @messages) = @_;

	$server->safe_psql('postgres', join '', map { "SELECT queen.push('q', '$_');" } @messages);
}

# All messages after a position, in small pages, and "missed" for each call that says so.
sub follow
{
	my ($server, $after, $database) = @_;
	my (@seen, @rows);

	do
	{
		@rows = map { [ split /\|/ ] } split /\n/, $server->safe_psql($database // 'postgres',
			"SET client_min_messages = error; SELECT message, missed, resume_after FROM queen.follow('q', after => '$after', max_rows => 8)");
		(undef, my $missed, $after) = @{ pop @rows };
		push @seen, $missed eq 't' ? 'missed' : (), map { $_->[0] } @rows;
	} while (@rows);
	return "@seen";
}

sub start_copy
{
	my ($name, %options) = @_;
	my $copy = PostgreSQL::Test::Cluster->new($name);

	$copy->init_from_backup($node, 'base', %options);
	$copy->start;
	return $copy;
}

my @new = 101 .. 120;

push_each($node, 0);
my $shared = position($node);
$node->backup('base');

# ---- a crash with asynchronous commits ----
is($node->safe_psql('postgres', q{SELECT pg_switch_wal() \gset
		SELECT missed FROM queen.follow('q', after => 'now')}), 'f', 'a position can be taken at the beginning of a WAL file');
my $wal_writer = $node->safe_psql('postgres', q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'});
wait_for_sql($node, qq{SELECT wait_event_type = 'Activity' FROM pg_stat_activity WHERE pid = $wal_writer}, 'the WAL writer to hold no lock');
kill 'STOP', $wal_writer;
{
	local $ENV{PGOPTIONS} = '-c synchronous_commit=off';
	push_each($node, 1 .. 5);
	is(follow($node, $shared), '1 2 3 4 5', 'a follower gets asynchronous commits');
	push_each($node, 6 .. 10);
}
my $written = $node->lsn('insert');
my $ahead = position($node);
follow($node, $ahead);
is($node->safe_psql('postgres', "SELECT pg_current_wal_flush_lsn() < '$written'"), 't', 'a call that reads no message flushes nothing');
kill_and_revive($node, $wal_writer);
push_each($node, @new);
is(follow($node, $shared), "1 2 3 4 5 @new", 'what it has returned survives a crash');
is(follow($node, $ahead), "@new", 'a follower misses nothing after a crash');
is(follow($node, as_of_1_2($ahead)), "@new", '… also with a position of version 1.2');

# ---- a dump and a rewrite ----
my $dump = PostgreSQL::Test::Utils::tempdir . '/dump';
$node->safe_psql('postgres', 'CREATE DATABASE restored');
system_or_bail('pg_dump', '-d', $node->connstr('postgres'), '-Fc', '-f', $dump);
system_or_bail('pg_restore', '-d', $node->connstr('restored'), $dump);
is(follow($node, $ahead, 'restored'), "missed @new", 'in a restored dump it is told, and goes on by the time');
$node->safe_psql('postgres', 'VACUUM FULL queen.log_segments');
is(follow($node, $ahead), "missed @new", '… and after a rewrite');
$node->stop;

# ---- a failover to a standby that was behind ----
my $standby = start_copy('standby', has_streaming => 1);
like(($standby->psql('postgres', "SELECT queen.follow('q', after => '$_')"))[2], qr/is ahead of this server/, 'a standby may still catch up')
	foreach $ahead, as_of_1_2($ahead);
my $own = position($standby);
$standby->promote;
is(follow($standby, $_), 'missed', 'once it is promoted, the follower is told') foreach $ahead, as_of_1_2($ahead);
push_each($standby, @new);
is(follow($standby, $ahead), "missed @new", '… also when the ids have been used again, and gets the new messages');
is(follow($standby, as_of_1_2($ahead)), "@new", 'a position of version 1.2 gets them, too');
is(follow($standby, $_), "@new", 'a position from before the fork stays exact') foreach $shared, $own;
my $other_branch = position($standby);
$standby->stop;

# ---- a restored data directory stays on its timeline ----
my $restored = start_copy('restored');
push_each($restored, @new);
$restored->safe_psql('postgres', 'SELECT pg_current_xact_id(); SELECT pg_switch_wal();' x 2);
is(follow($restored, $ahead), "@new", 'a follower gets the new messages of a restored data directory');
is(follow($restored, $other_branch), "missed @new", 'a position from a later timeline is not trusted');

my $before_step = position($restored);
push_each($restored, 1, 2);
$restored->safe_psql('postgres', q{
	UPDATE queen.log_segments SET created_at = now() + '1 year', pushed_at = CASE base_offset WHEN 22 THEN created_at END WHERE base_offset > 20});
is(follow($restored, $before_step), '1 2', 'a partition keeps its order after the clock was set back');
$restored->stop;

check_log($_) foreach $node, $standby, $restored;
done_testing();
