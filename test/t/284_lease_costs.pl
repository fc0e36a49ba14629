# What a lease costs when each partition has one message, and that its shortcuts lose nothing.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use JSON::PP;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('lease_costs', settings => "autovacuum = off\nqueen.flush_timeout = 0\nqueen.hotlist_reseed_interval = 0\n");
my $session = background($node);

sub sql { return $session->query_safe($_[0]) }

# So many messages for each of the partitions 1 to $partitions, in one commit.
sub fill
{
	my ($queue, $partitions, $each) = @_;
	sql("SELECT count(queen.push('$queue', '1', to_char(p, 'FM000'))) FROM generate_series(1, $partitions) p, generate_series(1, $each)");
}

# A drained log whose group has a ring and cursors.
sub create_log
{
	my ($queue, $partitions) = @_;
	sql(qq{SELECT queen.create_queue('$queue', options => '{"lease_time": "1 h"}'), queen.subscribe('$queue', 'g')});
	fill($queue, $partitions, 1);
	sql("SELECT count(*) FROM queen.pop('$queue', 'g', 1000, max_partitions => 1000, auto_ack => true)");
}

# The result of a statement, and its index scans by table.
sub scans_of
{
	my $counts = q{SELECT json_object_agg(relname, idx_scan) FROM pg_stat_xact_all_tables WHERE relname IN ('log_cursors', 'log_segments', 'log_groups', 'log_partitions')};
	my $before = decode_json(sql("BEGIN; $counts"));
	my $result = sql($_[0]);
	my $after = decode_json(sql("$counts; COMMIT"));

	return ($result, { map { $_ => $after->{$_} - $before->{$_} } keys %$after });
}

sub pop_many { return "queen.pop_many('$_[0]', 'g', 1000, max_partitions => 1000, ack => '" . ($_[1] // '{}') . "')" }
sub take { return qq{SELECT queen.worker_take(NULL, '{$_[0]}', '{g}', 1000, '[$_[1]]', '{"batch_size": 10}')} }
sub completions { return join ',', map { qq({"lease":"$_->{lease}","outcome":"complete"}) } @{ decode_json($_[0])->{deliveries} } }
sub lag { return sql("SELECT lag FROM queen.list_groups('$_[0]')") }

# After a second, the ring offers leased partitions again. The acks then make each a candidate that costs some probes.
sub takes { return sql("SELECT takes FROM queen.pg_stat_queen_hotlist WHERE queue = '$_[0]'") }

my %ways = (
	pop_many => [ 'SELECT array_agg(lease) FROM ' . pop_many('pop_many'), sub { 'SELECT count(*) FROM ' . pop_many('pop_many', $_[0]) } ],
	worker_take => [ take('worker_take', ''), sub { take('worker_take', completions($_[0])) } ]);

foreach my $way (sort keys %ways)
{
	create_log($way, 300);
	fill($way, 300, 1);
	my ($taken, $scans) = scans_of($ways{$way}[0]);
	is($scans->{$_}, 300, "$way: a lease searches $_ once") foreach qw(log_cursors log_segments);

	my $offered = -takes($way);
	(undef, $scans) = scans_of($ways{$way}[1]->($taken));
	$offered += takes($way);
	is(lag($way), 0, "$way: the leases are completed");
	is($scans->{log_cursors}, $offered, "$way: without a search for their cursors");
	cmp_ok($scans->{log_segments}, '<=', 4 * $offered, "$way: or for more messages");
	cmp_ok($scans->{log_groups}, '<', 10, "$way: they share their group's row");

	fill($way, 300, 1);
	$taken = sql($ways{$way}[0]);
	fill($way, 7, 1);
	$taken = sql($ways{$way}[1]->($taken));
	is($way eq 'pop_many' ? $taken : scalar @{ decode_json($taken)->{deliveries} }, 7, "$way: a call delivers what follows the leases that it completes");
}

# The second push caches the names. This session has never popped from these partitions.
fill('named', 300, 1) foreach 1 .. 2;
$node->safe_psql('postgres', q{SELECT FROM queen.pop('named', 'g', 1000, max_partitions => 1000, auto_ack => true)});
fill('named', 300, 1);
my ($names, $lookups) = scans_of('SELECT count(DISTINCT partition) FROM ' . pop_many('named'));
is("$names $lookups->{log_partitions}", '300 0', 'a session finds the names of partitions in shared memory');

create_log('behind', 1);
fill('behind', 1, 1) foreach 1 .. 2;
foreach my $offset (1, 2)
{
	my ($got, $scans) = scans_of(q{SELECT msg_offset FROM queen.pop('behind', 'g', 1, auto_ack => true)});
	is("$got $scans->{log_segments}", "$offset 1", "a full pop does not search for what follows offset $offset");
}

create_log('singles', 1);
fill('singles', 1, 1) foreach 1 .. 50;
my ($count, $scans) = scans_of('SELECT cardinality(messages) FROM ' . pop_many('singles'));
is("$count $scans->{log_segments}", '50 2', 'a lease reads many segments with one more scan');

create_log('sorted', 400);
fill('sorted', 400, 1);
my @order = split /\n/, sql(q{SELECT partition_id FROM queen.pop_many('sorted', 'g', 1000, max_partitions => 1000, auto_ack => true) WITH ORDINALITY b
	JOIN queen.log_partitions p ON p.name = b.partition AND p.log_id = (SELECT log_id FROM queen.queues WHERE name = 'sorted') WHERE ordinality > 64 ORDER BY ordinality});
is_deeply([ scalar @order, @order ], [ 336, sort { $a <=> $b } @order ], 'a large pop visits partitions in order');

# The first leases have one message each, so the pop checks out more candidates than it can serve.
create_log('deep', 900);
sql(q{SELECT count(queen.push('deep', '1', to_char(p, 'FM000'))) FROM generate_series(21, 900) p});
fill('deep', 20, 100);
my $pop = q{SELECT count(*) FROM queen.pop('deep', 'g', %d, max_partitions => 1000, auto_ack => true)};
is(sql('BEGIN; ' . sprintf($pop, 1000)), 1000, 'a pop runs out of its budget among deep partitions');
$node->safe_psql('postgres', sprintf($pop, 10000));
sql('COMMIT');
cmp_ok(lag('deep'), '<', 100, 'others get the candidates that it has not reached, before it commits');

# VACUUM FULL moves each cursor to the place of another, or cuts its page off.
create_log('moved', 300);
fill('moved', 300, 1);
my $leases = sql('SELECT array_agg(lease) FROM ' . pop_many('moved'));
sql('VACUUM FULL queen.log_cursors');
is(sql("SELECT queen.ack_all('$leases')") . ' ' . lag('moved'), '300 0', 'leases are found after their rows have moved');

fill('moved', 1, 1);
my $lease = sql('SELECT lease FROM ' . pop_many('moved'));
my $other = $lease =~ s/^(.{24})(.)/$1 . ($2 eq '0' ? '1' : '0')/er;
is(sql("SELECT queen.release_all('{$other}')"), 0, 'a token that differs in one digit does not get the remembered row');
$node->safe_psql('postgres', "SELECT queen.release('$lease'); SELECT FROM " . pop_many('moved'));
is(sql("SELECT queen.release_all('{$lease}')"), 0, 'nor does a lease that another session has taken over');

# An uncommitted row with the same key stalls an append, which holds the tail lock and has not advanced the tail.
create_log('stalled', 1);
fill('stalled', 1, 1);
sql('ALTER TABLE queen.log_segments DISABLE TRIGGER loaded');
my ($staller, $pusher) = map { background($node) } 1 .. 2;
$staller->query_safe(q{BEGIN; INSERT INTO queen.log_segments SELECT max(partition_id), 2, 2, now(), '' FROM queen.log_partitions});
$pusher->query_until(qr/begun/, "\\echo begun\nSELECT queen.push('stalled', '1', '001');\n");
wait_for_sql($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'transactionid'}, 'the append stalls');
is(sql('SELECT queen.ack_all(array_agg(lease)) FROM ' . pop_many('stalled')), 1, 'a pop and its ack do not wait for an append');
$_->quit foreach $staller, $pusher;
is(sql('SELECT first_offset FROM ' . pop_many('stalled')), 2, 'whose message is delivered after its commit');

# Neither the order of its fields nor a space changes a report.
create_log('forms', 1);
fill('forms', 1, 20);
$lease = sql('SELECT lease FROM ' . pop_many('forms'));
foreach my $offset (qw(0 12 20 21 -1 1.5 1e1 null "3" 99999999999999999999))
{
	foreach my $fields (qq("offset":$offset,"outcome":"complete"), qq("outcome":"complete","offset":$offset))
	{
		my @outcomes = map {
			sql(qq(BEGIN; SELECT queen.worker_report(NULL, '[{$_"lease":"$lease",$fields}]'); SELECT lag FROM queen.list_groups('forms'); ROLLBACK)) =~ s/"delay_ms":\d+//r
		} '', ' ';
		is($outcomes[0], $outcomes[1], "both parsers agree on $fields");
	}
}

$session->quit;
check_cursors($node, 'postgres');
check_log($node);
done_testing();
