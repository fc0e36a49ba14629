# Pops of hundreds of partitions race with pushes. No walk repairs the ring, so a partition that it forgets keeps its lag.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('wide_pops', settings => "queen.hotlist_reseed_interval = 0\n");

sub sql { return $node->safe_psql('postgres', $_[0]) }

sql(q{
	SELECT queen.create_queue('q', options => '{"lease_time": "1 h"}'), queen.subscribe('q', 'g');
	SELECT count(queen.push('q', '1', p::text)) FROM generate_series(0, 999) p;
	CREATE TABLE seen (n serial, partition text, msg_offset bigint);
	CREATE TABLE held (client int, lease uuid);
	CREATE FUNCTION consume(me int) RETURNS void LANGUAGE sql AS $$
		WITH done AS (DELETE FROM held WHERE client = me RETURNING lease),
			got AS (SELECT * FROM queen.pop('q', 'g', 400, max_partitions => 1000, ack => ARRAY(TABLE done))),
			kept AS (INSERT INTO held SELECT DISTINCT me, lease FROM got)
		INSERT INTO seen (partition, msg_offset) SELECT partition, msg_offset FROM got $$});

my $producers = load($node, '-c 2 -t 40', push => q{SELECT count(queen.push('q', '1', floor(random() ^ 3 * 1000)::text)) FROM generate_series(1, 250)});
my $consumers = load($node, '-c 3 -t 30', pop => 'SELECT consume(:client_id)');

ok(finish_load($_), 'a load ends well') foreach $producers, $consumers;
wait_until(sub { sql(q{SELECT FROM generate_series(0, 2) c, consume(c); SELECT lag = 0 FROM queen.list_groups('q')}) =~ /t/ }, 'the group to catch up');
is(sql('SELECT count(*), bool_and(msg_offset = place - 1) FROM (SELECT *, row_number() OVER (PARTITION BY partition ORDER BY n) place FROM seen) s'),
	'21000|t', 'each message is delivered once, in order');

check_cursors($node, 'postgres');
check_log($node);
done_testing();
