# What a job spares at its enqueue: the entry in the index on expires_at, and the conversion to jsonb.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup collector));    # the test runs them by hand

my $node = with_clock(sub { new_node('lean_jobs', streaming => 1, settings => "autovacuum = off\n" . clock_settings()) });
my $database = 'postgres';
my $day = 24 * 3600;

sub sql { return $node->safe_psql($database, $_[0]); }
sub pass_days { advance_clock($_[0] * $day, 'wall'); }
sub left { return sql("CALL queen.maintain(); SELECT string_agg(coalesce(message::text, message_text::text), ' ' ORDER BY message_id) FROM queen.messages"); }
sub fill { sql("SELECT cardinality(queen.enqueue_array('$_[0]', array_fill('0'::text, '{$_[1]}')" . ($_[2] // '') . '))'); }

sub put_back
{
	sql('ALTER TABLE queen.messages DISABLE TRIGGER loaded; INSERT INTO queen.messages TABLE saved; ALTER TABLE queen.messages ENABLE ALWAYS TRIGGER loaded');
}

sub expiry_entries
{
	return sql("REINDEX INDEX queen.messages_expires_at_idx; SELECT reltuples FROM pg_class WHERE relname = 'messages_expires_at_idx'");
}

# ---- expiry ----

sql(q{
	SELECT queen.create_queue('q', 'work', '{"message_ttl": "7 days", "on_expiry": "dead"}'), queen.create_queue('running', 'work', '{"message_ttl": "7 days"}');
	SELECT queen.enqueue('forever', '"postponed"'), queen.enqueue('q', '"requeued"');
	SELECT queen.postpone(message_id, receipt, '2 days') FROM queen.dequeue('forever');
	SELECT queen.requeue(message_id, receipt) FROM queen.dequeue('q');
	SELECT queen.enqueue_array('q', '{1}'), queen.enqueue_array('q', '{2}', key => 'k'), queen.enqueue('q', '"long"', ttl => '20 days');
	SELECT queen.enqueue('q', '"extended"', dedup_key => 'd'), queen.enqueue('q', '0', dedup_key => 'd', ttl => '10 days');
	SELECT queen.enqueue('forever', '"lifted"', dedup_key => 'd', ttl => '1 day'), queen.enqueue('forever', '0', dedup_key => 'd');
	SELECT queen.enqueue('forever', '"never"'), queen.enqueue('forever', '"shortened"'), queen.enqueue('running', '"leased"');
	UPDATE queen.messages SET expires_at = now() + '1 day' WHERE message = '"shortened"'});
is(expiry_entries(), 7, 'only jobs with a time to live have an entry in the index on expires_at');
pass_days(2);
unlike(left(), qr/shortened/, 'a job expires at the time that SQL has given it');
pass_days(4.99);
sql("SELECT FROM queen.dequeue('running', 1, '6 h')");
is(left(), '"postponed" "requeued" 1 2 "long" "extended" "lifted" "never" "leased"', 'nothing expires early');
pass_days(0.02);
is(sql("SELECT count(*) FROM queen.list_jobs('q', 'expired')"), 3, 'expired jobs are listed');
fill('deep', 20000, ", ttl => '1 year'");
is(sql("SELECT FROM queen.collect(); SELECT sum(expired) FROM queen.pg_stat_queen_queues WHERE queue = 'q'"), 3, 'and counted');
sql("SELECT queen.drop_queue('deep')");
is(left(), '"postponed" "long" "extended" "lifted" "never" "leased"', 'they end, unless a consumer has them');
is(sql("SELECT string_agg(message::text, ' ' ORDER BY message) FROM queen.search_dead('q')"), '"requeued" 1 2', 'as on_expiry says');
pass_days(1);
is(left(), '"postponed" "long" "extended" "lifted" "never"', 'the running one ends after its lease');
pass_days(3);
is(left(), '"postponed" "long" "lifted" "never"', 'a duplicate moves the expiry, or lifts it');

# More than a step deletes, behind more than a step writes: jobs with an expiry that version 1.4 gave them unasked.
fill('forever', 2500);
sql(q{UPDATE queen.messages SET expires_at = enqueued_at + '7 days', ttl_chosen = false WHERE message_text = '0'});
fill('q', 2500);
pass_days(8);
is(sql("SELECT FROM queen.collect(); SELECT sum(expired) FROM queen.pg_stat_queen_queues WHERE queue = 'forever'"), 0, 'such an expiry does not count');
sql('CALL queen.maintain(); CALL queen.maintain()');
is(sql("SELECT count(*) FROM queen.dead_letters WHERE queue = 'q' AND message = '0'"), 2500, 'jobs expire behind those');
is(sql("SELECT count FROM queen.count_jobs('forever', 'ready', containing => '0')") . ' ' . expiry_entries(), '2500 1', 'which stay, and leave the index');
sql("SELECT queen.drop_queue('forever'), queen.drop_queue('q'); CALL queen.maintain()");

sql("SELECT queen.enqueue('q', '1', ttl => '7 days'); CREATE TABLE saved AS TABLE queen.messages");
pass_days(8);
sql('CALL queen.maintain(); CALL queen.maintain()');
put_back();
pass_days(1);
is(left(), '', 'a job expires that was put back unnoticed');
sql('UPDATE saved SET expires_by_id = false; INSERT INTO queen.messages TABLE saved');
like(sql('SELECT problem FROM queen.verify()'), qr/^expires at .*, which expires_by_id contradicts$/, 'verify finds an expiry that the index lacks');
sql('UPDATE queen.messages SET expires_by_id = NULL; CALL queen.maintain()');

sql("SELECT queen.enqueue_array('q', ARRAY['[1,2]'], ttl => '7 days')");
sql('CREATE DATABASE restored');
system_or_bail('pg_dump', '-f', $node->basedir . '/dump.sql', $node->connstr($database));
$database = 'restored';
sql('\i ' . $node->basedir . '/dump.sql');
is(left(), '[1,2]', 'a restore keeps the text');
pass_days(8);
is(left(), '', 'and the expiry');

# ---- what users have added to the table ----

sql('CREATE DATABASE added');
$database = 'added';
sql(q{
	CREATE EXTENSION queen;
	SELECT queen.enqueue('q', '"delivered"');
	CREATE FUNCTION shorten() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.expires_at := NEW.enqueued_at + '1 day'; RETURN NEW; END $$;
	CREATE TRIGGER shorten BEFORE INSERT OR UPDATE ON queen.messages FOR EACH ROW EXECUTE FUNCTION shorten();
	SELECT FROM queen.dequeue('q');
	SELECT queen.enqueue('q', '"new"');
	DROP TRIGGER shorten ON queen.messages});
pass_days(2);
is(left(), '', 'jobs expire at the time that a trigger has given them');

foreach my $case (
	[ 'an index on the message', "CREATE INDEX mine ON queen.messages ((message ->> 'a'))", 'DROP INDEX queen.mine', 't' ],
	[ 'an index on another column', 'CREATE INDEX mine ON queen.messages (enqueued_at)', 'DROP INDEX queen.mine', 'f' ],
	[ 'a check', "ALTER TABLE queen.messages ADD CONSTRAINT mine CHECK (message ? 'a') NOT VALID", 'ALTER TABLE queen.messages DROP CONSTRAINT mine', 't' ])
{
	my ($what, $add, $drop, $converted) = @$case;
	my $enqueue = q{SELECT FROM queen.enqueue_array('q', ARRAY['{"a":1}'])};

	is(sql("$enqueue; $add; $enqueue; SELECT message IS NOT NULL FROM queen.messages ORDER BY enqueue_order DESC LIMIT 1; $drop"), $converted, $what);
}

# ---- index entries that wait to be sorted ----

sql(q{
	CREATE FUNCTION numbers(count int, modulus int) RETURNS text[] LANGUAGE sql RETURN ARRAY(SELECT (n % modulus)::text FROM generate_series(0, count - 1) n);
	DO $$ BEGIN
		PERFORM queen.enqueue_array('sorted', numbers(300, 300), numbers(300, 7), dedup_keys => numbers(300, 250), on_duplicate => 'replace');
		BEGIN
			PERFORM queen.enqueue_array('sorted', numbers(300, 300) || 'no JSON'::text, numbers(301, 7));
		EXCEPTION WHEN invalid_text_representation THEN
		END;
		PERFORM queen.enqueue_array('sorted', numbers(100, 1), numbers(100, 50));
	END $$});
is(sql("SELECT count FROM queen.count_jobs('sorted', 'ready', matching => '\$ >= 0')"), 350, 'replacements and a failed call leave each job once in the index of orders');
is(sql("SELECT count(*), sum(message::int) FROM queen.dequeue('sorted', 1000, '1 h')"), '350|43625', 'and in that of keys');
sql("SELECT queen.drop_queue('sorted'); CALL queen.maintain()");

# ---- a standby, which has no cleaner ----

sql(q{SELECT queen.create_queue('spare', 'work', '{"message_ttl": "7 days", "on_expiry": "dead"}'), queen.enqueue_array('spare', '{7}')});
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
with_clock(sub { $standby->start });
pass_days(8);
is($standby->safe_psql($database, "SELECT message FROM queen.list_jobs('spare', 'expired')"), 7, 'a standby lists an expired job');
$standby->promote;
is($standby->safe_psql($database, "CALL queen.maintain(); SELECT message FROM queen.search_dead('spare')"), 7, 'and buries it after its promotion');
$standby->stop;

check_log($node);
$node->stop;
done_testing();
