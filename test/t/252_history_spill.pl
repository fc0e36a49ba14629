# A small server keeps the older minutes of queen.throughput() in a file.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('spill', no_extension => 1, settings => "shared_buffers = 32MB\nautovacuum = off\n");
my $sql = sub { return $node->safe_psql('app', $_[0]) };
my $saved = $node->data_dir . '/pg_stat/queen_throughput.stat';
my $spill = $node->data_dir . '/pg_stat_tmp/queen_throughput.spill';
my $problem = q{SELECT hint FROM queen.list_problems() WHERE code = 'short_history'};
my $database = 50000;
my $create = "CREATE DATABASE app TEMPLATE base OID $database";

$node->safe_psql('postgres', "CREATE DATABASE base;\n\\connect base\nCREATE EXTENSION queen; SELECT queen.create_queue('q');\n\\connect postgres\n$create");
my ($install, $queue, $now) = split /\|/,
  $sql->(q{SELECT 'queen.log_segments'::regclass::oid, queue_id, floor(extract(epoch FROM now() - timestamptz '2000-01-01 0:00+0') / 60) FROM queen.queues});

# Start with a saved history of so many minutes, each with so many records. N minutes ago, N messages were added to the
# queue. Its backlog of 7 is repeated in each record, and every 60th sample is a full one.
sub start_with
{
	my ($minutes, $records) = @_;
	my $record = sub { return pack('q L6 q2', $_[0], 0, $_[1], 0, 0, 0, 0, 7, 0) };
	my $before = $record->(-1, 1) x ($records / 2);
	my $after = $record->($queue + 1, 1) x ($records / 2 - 1);

	$node->stop;
	open(my $file, '>:raw', $saved) or die "$saved: $!";
	print $file pack('L', 0x51540002);
	print $file pack('L3 l2 C4 q3', $database, $install, $records, $now - $_, $now - $_ + 1, 1, 1, $_ % 60 == 0 ? 1 : 0, 1, $queue, 0, 0),
	  $before, $record->($queue, $_), $after
	  foreach reverse 1 .. $minutes;
	close($file) or die "$saved: $!";
	$node->start;
}

# Of the last minutes: how many are known, how many of those are wrong, and how many have their backlog.
sub history
{
	my $until = "timestamptz '2000-01-01 0:00+0' + interval '$now min'";

	return $sql->("SELECT count(added), count(*) FILTER (WHERE added * interval '1 min' <> $until - start_at), count(*) FILTER (WHERE backlog = 7)
		FROM queen.throughput('q', period => '$_[0] min', until => $until)");
}

# 699,050 slots in all, of which 43,690 are in memory
start_with(60, 400);
ok(!-e $spill, 'a short history needs no file');
start_with(2400, 400);
is(history(1440), '1440|0|1440', 'a day of 400 busy queues is kept');
is(history(30), '30|0|30', '... the last minutes in memory');
is(history(90), '90|0|90', '... where they may build on a sample in the file');
cmp_ok(-s $spill, '<=', 32 * 1024 * 1024, 'the file is bounded');
is($sql->($problem), '', 'a day is enough');
$node->restart;
is(history(1440), '1440|0|1440', 'the history survives a restart');
$node->safe_psql('postgres', "DROP DATABASE app; $create");
is(history(1440), '0|0|0', 'a new database does not inherit that of its oid');

start_with(15, 50000);
is(history(15), '13|0|0', 'a minute may be larger than the memory');
like($sql->($problem), qr/^Increase queen.throughput_size/, 'less than a day is a problem');

start_with(300, 400);
truncate($spill, 0) or die $!;
like(history(300), qr/^10\d\|0\|60$/, 'if the file cannot be read, the minutes in memory are shown');
$node->stop;
chmod(0500, $node->data_dir . '/pg_stat_tmp') or die $!;
$node->start;
start_with(300, 400);
like(history(300), qr/^10\d\|0\|60$/, '... also if it cannot be written');
like($sql->($problem), qr/file could not be used.*set queen.throughput_size/, '... which is a problem');
chmod(0700, $node->data_dir . '/pg_stat_tmp') or die $!;

check_log($node);
$node->stop;
done_testing;
