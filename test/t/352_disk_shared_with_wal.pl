# A full disk is drained although WAL shares it, and consumers are refused if a slot leaves WAL no room.
# tier: more
use strict;
use warnings;

# In namespaces of its own, an ordinary user can mount a small file system.
BEGIN
{
	my @unshare = qw(unshare --map-current-user --mount --keep-caps);

	if (!$ENV{QUEEN_MAY_MOUNT} && system("@unshare mount -t tmpfs tmpfs /tmp 2>/dev/null") == 0)
	{
		$ENV{QUEEN_MAY_MOUNT} = 1;
		exec(@unshare, $^X, map({ "-I$_" } @INC), $0);
	}
}

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

plan skip_all => 'not available: user namespaces' unless $ENV{QUEEN_MAY_MOUNT};

# with pglz, jobs below 2 kB are not compressed; the test modules lower max_wal_size; beside the slot, autovacuum would stop the server
my $node = new_node('shared_wal', no_extension => 1, streaming => 1,
	settings => "autovacuum = off\nqueen.maintain_interval = 1\ndefault_toast_compression = pglz\nmax_wal_size = 1GB\nshared_buffers = 128MB\n");
my $disk = PostgreSQL::Test::Utils::tempdir_short;
my $wal = $node->data_dir . '/pg_wal';

$node->stop;
system_or_bail('sh', '-ec', "mount -t tmpfs -o size=200m tmpfs $disk; mkdir $disk/tables; mv $wal $disk; ln -s $disk/pg_wal $wal");
$node->start;
$node->safe_psql('postgres', "CREATE TABLESPACE small LOCATION '$disk/tables'; CREATE DATABASE app TABLESPACE small");

sub sql { return $node->safe_psql('app', $_[0]) }
sub error_of { return ($node->psql('app', "\\set VERBOSITY verbose\n$_[0]"))[2] }

sub fill
{
	return error_of(q{DO $$ BEGIN LOOP
		PERFORM queen.enqueue_array('jobs', array_fill(to_json(repeat('x', 1500))::text, ARRAY[100])); COMMIT; END LOOP; END $$});
}

sub work
{
	my $error = error_of(q{DO $$ BEGIN LOOP
		PERFORM queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 100); EXIT WHEN NOT FOUND; COMMIT; END LOOP; END $$});

	BAIL_OUT("the server has stopped: $error") if $error ne '' && $error !~ /ERROR: +53100/;
	return $error;
}

sub drains
{
	wait_until(sub { work() eq '' }, $_[0]);
	is(sql('SELECT (SELECT count(*) FROM queen.messages), count(*) FROM queen.dead_letters'), '0|0', $_[0]);
}

sql(q{CREATE EXTENSION queen; SELECT queen.create_queue('jobs', 'work', '{"max_delivery_attempts": 1}')});
like(fill(), qr/ERROR: +53100/, 'a producer is refused before the disk is full');
unlink(glob("$disk/tables/*/*/*queen_reserve"));
ok(wait_until(sub { -s ((glob("$disk/tables/*/*/*queen_reserve"))[0] // '') }, 'the reserve'), 'VACUUM still gets a reserve, if the keeper has come too late');
drains('workers drain the backlog');

wait_until(sub { sql(q{SELECT pg_relation_size('queen.messages') < 20e6}) eq 't' }, 'the space to come back');
sql(q{SELECT pg_create_physical_replication_slot('lagging', true)});
like(fill(), qr/ERROR: +53100/, 'beside a slot that retains WAL, a producer is refused too');
like(wait_until(sub { work() =~ /(.*for WAL.*pg_replication_slots)/s && $1 }, 'a refusal'), qr/53100/, '... and so are workers, who learn why');
sql(q{SELECT pg_drop_replication_slot('lagging')});
drains('... until the slot is dropped');

$node->stop;
system_or_bail('umount', $disk);
check_log($node);

# The whole server is on the small disk, and something else fills that.
$node = new_node('whole_disk', no_extension => 1, streaming => 1,
	settings => "queen.maintain_interval = 1\ndefault_toast_compression = pglz\nmax_wal_size = 1GB\n");
my $data = $node->data_dir;

$node->stop;
system_or_bail('sh', '-ec', "mv $data $data.old; mkdir $data; mount -t tmpfs -o size=200m,mode=700 tmpfs $data; cp -a $data.old/. $data");
$node->start;
$node->safe_psql('postgres', 'CREATE DATABASE app STRATEGY file_copy');
sql(q{CREATE EXTENSION queen; SELECT FROM queen.enqueue_array('jobs', array_fill(to_json(repeat('x', 1500))::text, ARRAY[10000]))});
wait_until(sub { (-s ((glob("$data/base/*/*queen_reserve"))[0] // '') || 0) > 12e6 }, 'the reserve');

my $from = -s $node->logfile;

open(my $filler, '>', "$data/filler") or die $!;
1 while syswrite($filler, 'x' x 4096);
close($filler);
wait_until(sub { slurp_file($node->logfile, $from) =~ /checkpoint complete|PANIC/ }, 'a checkpoint');
unlike(slurp_file($node->logfile, $from), qr/PANIC/, 'no checkpoint is requested until it has room for its files');
drains('... and workers drain the backlog');

$node->stop;
system_or_bail('umount', $data);
check_log($node);
done_testing;
