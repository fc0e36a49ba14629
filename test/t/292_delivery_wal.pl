# A delivery does not write the job into the WAL again if its page has room.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('delivery_wal', settings => "autovacuum = off\nqueen.timers = off\nfull_page_writes = off");
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]); }

my $size = 1280;
my $worker = q{md5('worker')::uuid};

# the content cannot be compressed
sql(qq{
	CREATE FUNCTION content() RETURNS text RETURN (SELECT to_json(string_agg(md5(n::text), '')) FROM generate_series(1, $size / 32) n);
	CREATE FUNCTION wal_of(query text) RETURNS integer LANGUAGE plpgsql AS \$\$
	DECLARE
		plan jsonb;
	BEGIN
		EXECUTE 'EXPLAIN (ANALYZE, WAL, FORMAT JSON) ' || query INTO plan;
		RETURN plan #> '{0, Plan, WAL Bytes}';
	END \$\$});

sub one_job
{
	sql("SELECT queen.complete(message_id, receipt) FROM queen.messages; VACUUM FULL queen.messages; SELECT queen.$_[0]");
}

my $plain = q{enqueue('q', content()::jsonb)};
my $take = "worker_take($worker, '{q}')";

sql(q{SELECT queen.create_queue('q', 'work', '{"visibility_timeout": "1 h"}')});
foreach (
	[ 'a worker with one slot', $plain, $take, 1 ],
	[ 'a worker with many', $plain, "worker_take($worker, '{q}', slots => 10)", 1 ],
	[ 'dequeue_many, with a key', q{enqueue_array('q', ARRAY[content()], key => 'k')}, q{dequeue_many('q')}, 0 ])
{
	my ($name, $enqueue, $call, $tags) = @$_;

	one_job($enqueue);
	cmp_ok(sql("SELECT wal_of(\$\$SELECT * FROM queen.$call\$\$)"), '<', $size, "$name: less WAL than content");
	is(sql(q{SELECT count(receipt), count(delivery_tag), sum(delivery_attempts) FROM queen.messages}), "1|$tags|1", "$name: the delivery is recorded");
}

one_job($plain);
sql(q{SELECT queen.configure('q', '{"max_in_flight": 2}')});
cmp_ok(sql("SELECT wal_of(\$\$SELECT queen.$take\$\$)"), '<', $size, 'under a limit: less WAL than content');
sql("SELECT queen.$plain FROM generate_series(1, 2)");
is(sql("SELECT count(*) FROM queen.dequeue('q', 2)"), '1', 'under a limit: the delivery counts once');
sql(q{SELECT queen.cancel_job('q', message_id) FROM queen.messages WHERE receipt IS NULL; SELECT queen.configure('q', '{"max_in_flight": null}')});

one_job($plain);
sql("BEGIN; SELECT queen.$take; ROLLBACK");
is(sql('SELECT state, delivery_tag FROM queen.messages'), 'READY|', 'a rollback undoes both updates');
sql(q{SELECT queen.cancel_job('q', message_id) FROM queen.messages});

one_job($plain);
sql("SELECT queen.$take");
my $row = sql('TABLE queen.messages');
$node->stop('immediate');
$node->start;
is(sql('TABLE queen.messages'), $row, 'recovery arrives at the same row');

one_job($plain);
sql(qq{
	CREATE TABLE seen (tag uuid);
	CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN INSERT INTO public.seen VALUES (NEW.delivery_tag); RETURN NULL; END \$\$;
	CREATE TRIGGER see AFTER UPDATE ON queen.messages FOR EACH ROW EXECUTE FUNCTION see();
	SELECT queen.$take});
is(sql('SELECT count(*), count(tag) FROM seen'), '1|1', 'a trigger sees one update');
is(sql('SELECT * FROM queen.verify()'), '', 'the counts are right');

$node->stop;
done_testing();
