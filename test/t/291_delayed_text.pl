# A delayed job keeps its JSON as text, and every reader of timers understands that.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('delayed_text', settings => "autovacuum = off\nqueen.timers = off");
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]); }

sub new_database
{
	$node->safe_psql('postgres', 'CREATE DATABASE ' . ($database = shift));
	sql(shift);
}

sub delay { return sql(qq{SELECT (queen.enqueue_array('q', ARRAY['{"n": $_[0], "a": 1e1}'], dedup_keys => '{$_[0]}', delay => '1 h'))[1]}); }
sub as_text { return qq({"n":$_[0],"a":1e1}); }
sub as_jsonb { return qq({"a": 10, "n": $_[0]}); }
sub fire { sql(q{UPDATE queen.log_timers SET deliver_at = now() - interval '1 min'; SELECT queen.fire_timers()}); }
sub take_all { return sql(q{SELECT message FROM queen.dequeue_many('q', 1000, '1 h') WHERE queen.complete(message_id, receipt)}); }
sub erase { return sql(qq{CALL queen.erase('q', containing => '{"n": $_[0]}') \\gset\nSELECT count(*) FROM queen.log_timers}); }

sql(q{SELECT queen.create_queue('q', 'work', '{"keep_finished": "1 day"}')});
my @ids = map { delay($_) } 0 .. 6;

is(sql("SELECT message FROM queen.get_job('q', '$ids[0]')"), as_jsonb(0), 'get_job shows it');
is(sql("SELECT message FROM queen.peek_timer('q', '$ids[0]')"), as_jsonb(0), 'so does peek_timer');
is(sql(q{SELECT message_id FROM queen.list_jobs('q', 'scheduled', containing => '{"n": 1}')}), $ids[1], 'a search finds it');
is(sql('SELECT * FROM queen.verify()'), '', 'verify accepts it');
sql(q{SELECT queen.import_queue('copy', string_agg(line, E'\n'), new_ids => true) FROM queen.export_queue('q') line});
is(sql(q{SELECT sum((message -> 'n')::integer) FROM queen.list_jobs('copy', 'scheduled')}), '21', 'an export has it');
sql(q{SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('copy', containing => '{"n": 1}')});
is(sql(q{SELECT message FROM queen.dequeue_many('copy') WHERE queen.complete(message_id, receipt)}), as_text(1), 'an import keeps its spelling');
sql("SELECT queen.drop_queue('copy'); SELECT queen.cancel_job('q', '$ids[0]')");
is(sql(q{SELECT message FROM queen.list_jobs('q', 'cancelled')}), as_jsonb(0), 'the history keeps it');
is(erase(1), '5', 'it is erased by its content');
sql("SELECT queen.run_job('q', '$ids[2]'); SELECT queen.enqueue('q', '0', dedup_key => '3')");
is(take_all(), join("\n", as_text(2), as_text(3)), 'run_job and a duplicate bring it forward');
sql("SELECT queen.run_job('q', '$ids[4]', delay => '2 h'), queen.run_job('q', '$ids[5]', message => '50', delay => '2 h')");
fire();
is(take_all(), join("\n", as_text(4), 50, as_text(6)), 'it is delivered as text unless it was corrected');

delay(7);
sql(q{UPDATE queen.log_timers SET attempts = 4; ALTER TABLE queen.messages ADD CONSTRAINT refuse CHECK (false)});
fire();
is(sql('ALTER TABLE queen.messages DROP CONSTRAINT refuse; SELECT message FROM queen.dead_letters'), as_jsonb(7), 'its dead letter has it');

# the size of a large job is checked again once its producer is recorded
sql(q{
	CREATE TABLE sent AS SELECT format('["%s"]', string_agg(md5((n % 700)::text), '')) AS json
	FROM unnest('{30, 300, 20000}'::integer[]) size, generate_series(1, size) n GROUP BY size;
	SELECT queen.create_queue('large', 'work', '{"record_producer": true}');
	CREATE ROLE sender;
	SELECT queen.grant_producer('sender');
	GRANT SELECT ON sent TO sender;
	SET ROLE sender;
	SELECT queen.enqueue_array('large', ARRAY(TABLE sent), delay => d) FROM unnest('{0, 1 h}'::interval[]) d});
fire();
is(sql(q{VACUUM queen.log_timers; SELECT count(*) FROM queen.dequeue_many('large') JOIN sent ON sent.json = message::text WHERE headers ->> 'queen_producer' = 'sender'}),
	'6', 'large jobs arrive whole, with their producer');

foreach (
	[ 'an index', q{CREATE INDEX own ON queen.log_timers ((message -> 'n'))} ],
	[ 'a NOT NULL constraint', 'DROP INDEX queen.own; ALTER TABLE queen.log_timers ALTER message SET NOT NULL' ],
	[ 'a check', 'ALTER TABLE queen.log_timers ALTER message DROP NOT NULL, ADD CHECK (message IS NOT NULL)' ])
{
	sql($_->[1]);
	delay(8);
	is(sql('SELECT message FROM queen.log_timers'), as_jsonb(8), "$_->[0] of a user gets jsonb");
	erase(8);
}

sql(q{
	SELECT queen.drop_queue('large');
	DELETE FROM queen.messages;
	ALTER TABLE queen.messages ALTER message SET NOT NULL;
	SELECT queen.enqueue_array('q', '{1e1}')});
is(take_all(), '10', 'so does a NOT NULL constraint on queen.messages');

new_database('logs', 'CREATE EXTENSION queen');
sql(q{
	SELECT queen.create_queue('log', 'log'), queen.schedule('log', 'key', '[9]', delay => '1 h');
	SELECT queen.import_queue('copy', string_agg(line, E'\n'), new_ids => true) FROM queen.export_queue('log') line});
fire();
is(sql(q{SELECT message FROM queen.pop('copy')}), '[9]', 'an imported timer of a log queue fires');

$node->stop;
done_testing();
