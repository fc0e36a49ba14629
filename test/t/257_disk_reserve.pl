# Workers drain a queue on a full disk, whether the queue has filled it or something else.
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
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

plan skip_all => 'not available: user namespaces' unless $ENV{QUEEN_MAY_MOUNT};

# with pglz, jobs below 2 kB are not compressed, and so fill the table
my $node = new_node('disk_reserve', no_extension => 1, settings => "autovacuum = off\nqueen.maintain_interval = 1\ndefault_toast_compression = pglz\n");
my $disk = PostgreSQL::Test::Utils::tempdir_short;
my $enqueue = q{queen.enqueue_array('jobs', array_fill(to_json(repeat('x', 1500))::text, ARRAY[100]))};

system_or_bail('mount', '-t', 'tmpfs', '-o', 'size=32m', 'tmpfs', $disk);
$node->safe_psql('postgres', "CREATE TABLESPACE small LOCATION '$disk'; CREATE DATABASE app TABLESPACE small");

sub sql { return $node->safe_psql('app', $_[0]) }
sub error_of { return ($node->psql('app', "\\set VERBOSITY verbose\n$_[0]"))[2] }
sub await { $node->poll_query_until('app', $_[0]) or die "timed out: $_[0]" }
sub reclaim { sql("ALTER SYSTEM SET queen.reclaim_space = $_[0]; SELECT pg_reload_conf()") }
sub reserve { return -s ((glob("$disk/*/*/*queen_reserve"))[0] // '') || 0 }

sub fill_disk
{
	open(my $file, '>>', "$disk/filler") or die $!;
	1 while syswrite($file, 'x' x 65536);
	close($file);
}

# as a worker, which tries again after an error
sub drains
{
	my ($what) = @_;

	wait_until(sub {
		error_of(q{
			DO $$ BEGIN LOOP
				PERFORM queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 20);
				EXIT WHEN NOT FOUND;
				COMMIT;
			END LOOP; END $$}) eq '';
	}, $what);
	is(sql('SELECT (SELECT count(*) FROM queen.messages), count(*) FROM queen.dead_letters'), '0|0', $what);
}

# if a refused dequeue used an attempt, its jobs would become dead letters
sql(q{CREATE EXTENSION queen; CREATE TABLE orders (id int);
	SELECT queen.create_queue('jobs', 'work', '{"max_delivery_attempts": 1}'), queen.enqueue('jobs', '1')});

like(error_of("DO \$\$ BEGIN LOOP PERFORM $enqueue; COMMIT; END LOOP; END \$\$"), qr/53100: could not accept new messages/,
	'a producer is refused before the disk is full');
is(error_of('INSERT INTO orders VALUES (1)'), '', '... so the application can still write');
is(sql(q{SELECT severity FROM queen.list_problems() WHERE code = 'disk_full'}), 'critical', '... and it is a problem');
my $recorded = sql('SELECT sum(added) FROM queen.history');
# its last act is to record the minute
sql(q{SELECT pg_terminate_backend(pid, 60000) FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = 'app'});
is(sql('SELECT sum(added) FROM queen.history'), $recorded, '... and the keeper writes no history');
drains('workers drain a backlog that has filled the disk');
await(q{SELECT NOT EXISTS (SELECT FROM queen.list_problems() WHERE code = 'disk_full')});
# If it was shrunk halfway through the backlog, which ended the shortage, a rest below 16 MB does not count as bloat.
await(q{SELECT pg_relation_size('queen.messages') < pg_size_bytes('16 MB')});
reclaim('off');
sql('VACUUM FULL queen.messages');
wait_until(sub { reserve() == 0 }, 'an empty database to give up its reserve file');

sql("SELECT $enqueue IS NULL FROM generate_series(1, 40)");
wait_until(sub { reserve() == 3 * 2**20 }, 'the reserve file');
fill_disk();
like(error_of("SELECT queen.$_"), qr/53100: could not accept/, "on a full disk, $_ is refused")
  foreach q{push('log', '1')}, q{push_many('log', '{1}')}, q{enqueue('jobs', '1')}, q{schedule('log', 'key', '1', now())};

# The server removes this file when certain catalogs change, and the next process must write it again.
rename((glob("$disk/*/*/pg_internal.init"))[0], "$disk/init") or die $!;
wait_until(sub { error_of('SELECT') eq '' }, 'a connection');
like(slurp_file($node->logfile), qr/FATAL: +could not write init file/, 'a process that cannot start makes room for the next');

reclaim('on');
fill_disk();
drains('workers drain a queue after something else has filled the disk');

unlike(slurp_file($node->logfile), qr/could not extend file/, 'consumers leave enough for VACUUM and the indexes');

reclaim('off');
unlink("$disk/filler");
sql("SELECT $enqueue IS NULL FROM generate_series(1, 20)");
wait_until(sub { reserve() == 3 * 2**20 }, 'the reserve file to be written again');
sql('DELETE FROM queen.messages');
fill_disk();
truncate("$disk/filler", (-s "$disk/filler") - 1.75 * 2**20) or die $!;
wait_until(sub { error_of("VACUUM queen.messages; SELECT $enqueue") eq '' }, 'a producer to be admitted');
pass('producers may use the room within a table');

sql('DROP EXTENSION queen');
is(reserve(), 0, 'DROP EXTENSION removes the reserve file');

$node->stop;
system_or_bail('umount', $disk);
check_log($node);
done_testing;
