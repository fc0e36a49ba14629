# The guide's projection stays equal to its table through writes, backfills, migrations and crashes, as an ordinary role on stock settings.
# SEED=1 decides the writes and the order of the steps.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(shuffle);
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my @blocks = slurp_file("$FindBin::RealBin/../../docs/guide/projection.md") =~ /^```sql\n(.*?)^```/msg;

# The one block of the page that matches.
sub guide
{
	my @found = grep { $_ =~ $_[0] } @blocks;

	@found == 1 or die @found . " blocks of the guide match $_[0]";
	return $found[0];
}

my $build = guide(qr/declare_capture/);
my $retry = guide(qr/retry_blocked/);
my ($function) = $build =~ /^CREATE (FUNCTION.*\$\$;)$/ms or die 'the guide has no function';
my ($empty, $backfill) = guide(qr/TRUNCATE/) =~ /(.*)^(CALL.*)/ms or die 'the guide has no rebuild';
my $resume = $backfill =~ s/\}/, "resume": true}/r;

# The test modules turn restart_after_crash off.
my $node = new_node('projection', settings => 'restart_after_crash = on');
my @as_owner = (extra_params => [ '-U', 'shop' ]);
my $rows = 2000;
my @loads;

sub sql { return $node->safe_psql('postgres', $_[0], @as_owner, timeout => $PostgreSQL::Test::Utils::timeout_default); }
sub await
{
	my ($condition) = @_;

	return wait_until(sub { sql("SELECT $condition") eq 't' }, $condition);
}

sub redefine { sql("CREATE OR REPLACE $_[0]"); }
sub pick { return $_[ rand @_ ]; }

sub session
{
	my $session = background($node, @as_owner);

	$session->{pid} = $session->query_safe('SELECT pg_backend_pid()');
	return $session;
}

sub fill { sql("INSERT INTO orders SELECT n, 'c' || n % 20, nullif(n % 50, 0) FROM generate_series(1, $rows) n ON CONFLICT DO NOTHING"); }

# ---- writers ----

# They leave odd ids alone, so that the test can lock those. A changed key is negative, and no two writers deadlock.
my %writes = (
	'insert@6' => q{INSERT INTO orders VALUES (:id, 'c' || :n % 20, :n) ON CONFLICT (id) DO UPDATE SET amount = :n;},
	'rare_customer@1' => q{INSERT INTO orders VALUES (:id, 'rare' || :n, NULL) ON CONFLICT DO NOTHING;},
	'update@4' => q{UPDATE orders SET amount = nullif(:n % 5, 0) WHERE id = :id;},
	'customer@3' => q{UPDATE orders SET customer = 'c' || :n % 20 WHERE id = :id;},
	'hot@3' => q{INSERT INTO orders VALUES (2 + :n % 3 * 2, 'hot', 1) ON CONFLICT (id) DO UPDATE SET amount = :n;},
	'key@2' => q{UPDATE orders SET id = -nextval('keys') WHERE id = :id;},
	'delete@3' => q{DELETE FROM orders WHERE id = :id;},
	'range@1' => q{UPDATE orders SET amount = :n WHERE id IN (SELECT id FROM orders WHERE id BETWEEN :id AND :id + 40 AND id % 2 = 0 FOR UPDATE SKIP LOCKED);},
	'rollback@2' => q{BEGIN; DELETE FROM orders WHERE id = :id; ROLLBACK;},
	'savepoint@2' => q{BEGIN; UPDATE orders SET amount = :n WHERE id = :id; SAVEPOINT s; DELETE FROM orders WHERE id = :id; ROLLBACK TO s; COMMIT;});

sub start_writers
{
	my %scripts = @_;

	$_ = "\\set id 2 * random(1, $rows / 2)\n\\set n random(1, 999)\n" . s/; /;\n/gr . "\nSELECT nextval('writes');" foreach values %scripts;
	push @loads, load($node, '-U shop -c 3 -R 300 --random-seed ' . int(rand(1e9)), %scripts);
	await_writes();
}

sub await_writes { await('last_value > ' . (50 + int(rand(100))) . ' + ' . sql('SELECT last_value FROM writes') . ' FROM writes'); }

sub stop_writers
{
	stop_load(@loads);
	finish_load($_, 'no writer has failed') foreach splice @loads;
}

# ---- what must hold ----

sub catch_up { await(q{sum(lag) = 0 FROM queen.lag('orders', 'totals')}); }

# The numbers of wrong rows, of wrong totals and of dead letters, once the handler has caught up.
sub differences
{
	catch_up();
	return sql(q{
		SELECT (SELECT count(*) FROM orders o FULL JOIN order_copy c USING (id) WHERE o::text IS DISTINCT FROM c::text),
			(SELECT count(*) FROM (SELECT customer, coalesce(sum(amount), 0) AS total FROM orders GROUP BY 1) o FULL JOIN totals t USING (customer)
				WHERE coalesce(o.total, 0) IS DISTINCT FROM t.total),
			(SELECT count(*) FROM queen.search_dead('orders'))});
}

# Each step is checked by itself, because a later rebuild would hide its mistakes.
sub step
{
	my ($name, $action) = @_;

	start_writers(%writes);
	$action->();
	await_writes();
	stop_writers();
	is(differences(), '0|0|0', "the copy and the sums equal the table, with no dead letter, after $name");
}

# ---- faults ----

# Until an event has failed more often than limited retries allow.
sub await_failures
{
	my ($error) = @_;

	wait_until(sub { sql("$retry SELECT max(attempts) > 5 FROM queen.list_blocked('orders') WHERE error ~ '$error'") =~ /t$/ }, "failures with $error");
	await_writes();
}

sub unblock { wait_until(sub { sql("$retry SELECT count(error) FROM queen.list_blocked('orders')") =~ /\n0$/ }, 'the retries'); }

# Runs a function with the pid of the handler, which has changed the copy but not yet the sums.
sub during_call
{
	my ($fault) = @_;
	my $gate = session();

	$gate->query_safe('BEGIN; LOCK totals');
	$fault->(wait_until(sub { sql(q{SELECT pid FROM pg_locks WHERE relation = 'totals'::regclass AND NOT granted AND mode = 'RowExclusiveLock'}) }, 'a call'));
	$gate->{run}->kill_kill;
}

sub crash
{
	kill_and_revive($node, $_[0]);
	$_->{h}->kill_kill foreach splice @loads;
	start_writers(%writes);
}

# A backfill saves its position after 32 batches, and each locked row ends one.
sub interrupted_rebuild
{
	my ($interrupt) = @_;
	my ($holder, $sender) = (session(), session());
	my @ids = map { 40 * $_ + 1 } 1 .. 36;

	sql($empty);
	$holder->query_safe(join('', 'BEGIN;', map { "SAVEPOINT s$_; SELECT FROM orders WHERE id = $_ FOR UPDATE;" } reverse @ids));
	$sender->query_until(qr/sent/, "\\echo sent\n$backfill");
	foreach my $id (@ids)
	{
		wait_until(sub {
			$holder->query_safe("SELECT count(*) FROM pg_locks JOIN orders ON transactionid = orders.xmax WHERE id = $id AND pid = $sender->{pid} AND NOT granted");
		}, "the backfill to wait for row $id");
		$holder->query_safe("ROLLBACK TO s$id") if $id != $ids[-1];
	}
	$interrupt->($sender->{pid});
	$_->{run}->kill_kill foreach $holder, $sender;

	# a backfill that began again would wait for this row
	$holder = session();
	$holder->query_safe('BEGIN; SELECT FROM orders WHERE id = 1 FOR UPDATE');
	sql($resume);
	$holder->quit;
}

my %steps = (
	'a TRUNCATE' => sub {
		sql('TRUNCATE orders');
		await_writes();
		stop_writers();
		is(differences(), '0|0|0', 'no truncated row is left');
		fill();
		start_writers(%writes);
	},
	'a rebuild' => sub { sql($empty . $backfill) },
	'a rebuild that is cancelled and resumed' => sub {
		interrupted_rebuild(sub { sql("SELECT pg_cancel_backend($_[0])"); await("state = 'idle' FROM pg_stat_activity WHERE pid = $_[0]") });
	},
	'a rebuild that is resumed after a crash' => sub { interrupted_rebuild(sub { crash(pick(0, $_[0])) }) },
	'a renamed column of the sums' => sub {
		sql('ALTER TABLE totals RENAME total TO revenue');
		await_failures('does not exist');
		redefine($function =~ s/\btotal\b/revenue/gr);
		unblock();
		sql("BEGIN; ALTER TABLE totals RENAME revenue TO total; CREATE OR REPLACE $function COMMIT");
		unblock();
	},
	'a renamed column of the table' => sub {
		stop_writers();
		start_writers(map { $_ => $writes{$_} } grep { !/^customer/ } keys %writes);
		sql('ALTER TABLE orders RENAME customer TO buyer');
		await_failures('not-null');
		sql('ALTER TABLE order_copy RENAME customer TO buyer');
		redefine($function =~ s/\bo\.customer\b/o.buyer/gr);
		sql($empty . $backfill);
		# the old name returns, for the other steps
		stop_writers();
		catch_up();
		sql("ALTER TABLE orders RENAME buyer TO customer; ALTER TABLE order_copy RENAME buyer TO customer; CREATE OR REPLACE $function");
		start_writers(%writes);
	},
	'a change from int to bigint, which the copy does not need' => sub {
		sql('ALTER TABLE orders ALTER id TYPE bigint, ALTER amount TYPE bigint');
		start_writers(
			large_key => q{INSERT INTO orders VALUES (3000000000 + :id, 'large', :n) ON CONFLICT DO NOTHING;},
			large_amount => q{UPDATE orders SET amount = 3000000000 + :n WHERE id = :id;});
		await('count(*) FILTER (WHERE id > 3e9) > 0 AND count(*) FILTER (WHERE amount > 3e9) > 0 FROM order_copy');
	},
	'terminated handlers' => sub { during_call(sub { sql("SELECT pg_terminate_backend($_[0], 180000)") }) foreach 1 .. 2 },
	'kill -9 of the handler' => sub { during_call(\&crash) },
	'kill -9 of the postmaster' => sub { crash(0) });

# ---- the run ----

my $seed = $ENV{SEED} || 1;
note("SEED=$seed");
srand($seed);
$node->safe_psql('postgres', guide(qr/CREATE ROLE/));
sql(guide(qr/CREATE TABLE orders/) . 'CREATE SEQUENCE writes; CREATE SEQUENCE keys');
fill();
step('the first backfill', sub { sql($build) });
step($_, $steps{$_}) foreach shuffle(sort keys %steps);
is($node->safe_psql('postgres', 'SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
check_log($node);

# ---- controls ----

redefine($function =~ s/^BEGIN$/BEGIN IF event ->> 'op' = 'd' THEN RETURN; END IF;/mr);
sql('DELETE FROM orders WHERE id = 1');
is(differences(), '1|1|0', 'a handler that ignores deletions is noticed');

redefine($function);
sql(q{SELECT queen.configure('orders', '{"max_deliveries": 5, "retry_delay": 0}');
	ALTER TABLE totals RENAME total TO revenue; UPDATE orders SET amount = amount + 1 WHERE id = 3});
await(q{count(*) > 0 FROM queen.search_dead('orders')});
sql('ALTER TABLE totals RENAME revenue TO total');
is(differences(), '2|2|1', 'and so is a migration that outlasts limited retries');

done_testing();
