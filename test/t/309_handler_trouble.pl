# Handlers beside migrations, a missing standby, and cancels that a function hides or imitates.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_trouble', streaming => 1);
my $once = '"max_delivery_attempts": 1';

sub set { sql("ALTER SYSTEM SET $_[0]; SELECT pg_reload_conf()"); }
sub waits_for { await("count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'queen handler' AND wait_event = '$_[0]'"); }
sub states { return sql("SELECT state FROM queen.list_jobs('$_[0]')"); }

# Waits until all jobs have ended, and returns the errors of the dead ones.
sub errors
{
	await("count(*) = 0 FROM queen.list_jobs('$_[0]') WHERE state <> 'dead'");
	return sql("SELECT error FROM queen.search_dead('$_[0]')");
}

my $book = q{CREATE OR REPLACE FUNCTION book() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO ledger (%s) VALUES (1); END'};
my $migration = background($node);

sql_as('app', 'CREATE TABLE ledger (price int);' . sprintf($book, 'price'));
declare('migrated', function => 'book()', queue => $once);
$migration->query_safe('BEGIN; ALTER TABLE ledger RENAME price TO amount;' . sprintf($book, 'amount'));
send_to('migrated', 1);
waits_for('relation');
$migration->query_safe('COMMIT');
$migration->quit;
is(errors('migrated') . sql('TABLE ledger'), 1, 'a call that fails because a migration has replaced its function uses no attempt');

handler_is('migrated', q{state = 'idle'});
sql('SELECT pg_cancel_backend(pids[1]) FROM queen.pg_stat_queen_handlers');
handler_is('migrated', q{pids = '{}'});
is(sql('SELECT state FROM queen.pg_stat_queen_handlers'), 'idle', 'cancelling an idle process does not block its handler');

declare('alone', queue => $once);
set(q{synchronous_standby_names = 'absent'});
$node->restart;
sql(q{SET synchronous_commit = local; SELECT queen.enqueue('alone', '{"queue": "alone", "n": 1}')});
waits_for('SyncRep');
sql('ALTER SYSTEM RESET synchronous_standby_names');
$node->restart;
is(errors('alone') . effects('alone'), 1, 'a shutdown uses no attempt while the synchronous standby is missing');

set('queen.handlers = off');
$node->restart;
sql(q{
	CREATE FUNCTION only_one(jobs jsonb[]) RETURNS void LANGUAGE plpgsql AS $$ BEGIN ASSERT cardinality(jobs) = 1, 'too many'; END $$;
	CREATE FUNCTION remote_timeout() RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE query_canceled; END $$;
	CREATE FUNCTION hide_cancel() RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(180);
	EXCEPTION WHEN query_canceled THEN
		RAISE 'another error, as in PL/Perl';
	END $$});
declare('arrays', function => 'only_one(jsonb[])');
send_to('arrays', 1 .. 8);
is(scalar(() = error_as('app', q{CALL queen.run_handlers('arrays')}) =~ /WARNING: .* too many/g), 1, 'an error that only arrays have is reported, once for a batch');

declare('remote', function => 'remote_timeout()', queue => $once);
send_to('remote', 1);
unlike(error_as('app', q{CALL queen.run_handlers('remote')}), qr/ERROR/, "run_handlers does not take a function's error for a cancel");

declare('hidden', function => 'hide_cancel()', queue => $once);
send_to('hidden', 1);
like(error_as('app', q{CALL queen.run_handlers('hidden')}) . states('hidden'), qr/ERROR.*ready$/s, "nor a cancel for a function's error");

# run_handlers drops a call's temporary tables before the next call
sql(q{
	CREATE FUNCTION cancel() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(0); END $$;
	CREATE EVENT TRIGGER cancel ON sql_drop EXECUTE FUNCTION cancel()});
declare('between', function => 'act(jsonb[])', queue => $once);
send_to('between', map { qq{$_, "do": "CREATE TEMP TABLE t ()"} } 1, 2);
like(error_as('app', q{CALL queen.run_handlers('between')}) . states('between'), qr/ERROR:  57014.*ready$/s, 'a cancel between two calls gives the rest of the batch back');

close_gate();
declare('locked', queue => $once);
send_to('locked', '1, "do": "SET lock_timeout = 1; SELECT pg_advisory_lock(1)"');
is(sql_as('app', q{SET client_min_messages = error; CALL queen.run_handlers('locked')}), '0|1', 'a lock timeout is a failed attempt');
open_gate();
check_log($node);

done_testing();
