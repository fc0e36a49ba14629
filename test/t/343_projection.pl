# The guide's projection stays equal to its table through writes, rebuilds, migrations and crashes, as an ordinary role on stock settings.
# SEED=1 decides the writes and the order of the steps.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(shuffle);
use PostgreSQL::Test::Utils;
use Projection;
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
my $rebuild = guide(qr/^SELECT queen.rebuild/);

my $node = projection_node(guide(qr/CREATE ROLE/));
my $rows = 2000;

sub redefine { sql("CREATE OR REPLACE $_[0]"); }
sub fill { sql("INSERT INTO orders SELECT n, 'c' || n % 20, nullif(n % 50, 0) FROM generate_series(1, $rows) n ON CONFLICT DO NOTHING"); }

# ---- writers ----

# A changed key is negative, and no two writers deadlock.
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

# ---- what must hold ----

# The numbers of wrong rows, of wrong totals and of dead letters, once the handler has caught up.
sub differences
{
	catch_up('order_changes/totals');
	return sql(q{
		SELECT (SELECT count(DISTINCT id) FROM (
				SELECT id FROM (SELECT id, o::text AS content, 1 AS side FROM orders o UNION ALL SELECT id, (id, customer, amount)::text, -1 FROM order_copy) s
				GROUP BY id, content HAVING sum(side) <> 0) s),
			(SELECT count(*) FROM (SELECT customer, coalesce(sum(amount), 0) AS total FROM orders GROUP BY 1) o FULL JOIN totals t USING (customer)
				WHERE coalesce(o.total, 0) IS DISTINCT FROM t.total),
			(SELECT count(*) FROM queen.search_dead('order_changes'))});
}

# Each step is checked by itself, because a later rebuild would hide its mistakes.
sub step
{
	my ($name, $action) = @_;

	start_writers($rows, %writes);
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

	wait_until(sub { sql("$retry SELECT max(attempts) > 5 FROM queen.list_blocked('order_changes') WHERE error ~ '$error'") =~ /t$/ }, "failures with $error");
	await_writes();
}

sub unblock { wait_until(sub { sql("$retry SELECT count(error) FROM queen.list_blocked('order_changes')") =~ /\n0$/ }, 'the retries'); }

# Runs a function with the pid of the handler, which has changed the copy but not yet the sums.
sub during_call
{
	my ($fault) = @_;
	my $gate = session();

	$gate->query_safe('BEGIN; LOCK totals');
	$fault->(wait_until(sub { sql(q{SELECT pid FROM pg_locks WHERE relation = 'totals'::regclass AND NOT granted AND mode = 'RowExclusiveLock'}) }, 'a call'));
	$gate->{run}->kill_kill;
}

# The keeper has sent the rows before a locked one.
sub interrupted_rebuild
{
	my ($interrupt) = @_;
	my $holder = session();

	sql('DELETE FROM order_copy WHERE id = 1');
	$holder->query_safe("BEGIN; SELECT FROM orders WHERE id = $rows / 2 + 1 FOR UPDATE");
	sql($rebuild);
	await('count(*) > 0 FROM order_copy WHERE id = 1');
	$interrupt->(keeper());
	$holder->{run}->kill_kill;
}

my %steps = (
	'a TRUNCATE' => sub {
		sql('TRUNCATE orders');
		await_writes();
		stop_writers();
		is(differences(), '0|0|0', 'no truncated row is left');
		fill();
		start_writers($rows, %writes);
	},
	'a rebuild' => sub { sql("INSERT INTO order_copy VALUES (0, 'stray', 1, '0'); $rebuild") },
	'a rebuild whose keeper is terminated' => sub { interrupted_rebuild(sub { $node->safe_psql('postgres', "SELECT pg_terminate_backend($_[0], 180000)") }) },
	'a crash during a rebuild' => sub { interrupted_rebuild(sub { crash(pick(0, $_[0])) }) },
	'the migration of the guide' => sub { sql(guide(qr/USING/)) },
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
		start_writers($rows, map { $_ => $writes{$_} } grep { !/^customer/ } keys %writes);
		sql('ALTER TABLE orders RENAME customer TO buyer');
		await_writes();
		# an event without the old name would block the handler
		catch_up('order_changes/totals');
		sql('ALTER TABLE orders RENAME buyer TO customer');
	},
	'a change from int to bigint, which the copy does not need' => sub {
		sql('ALTER TABLE orders ALTER id TYPE bigint, ALTER amount TYPE bigint');
		start_writers($rows,
			large_key => q{INSERT INTO orders VALUES (3000000000 + :id, 'large', :n) ON CONFLICT DO NOTHING;},
			large_amount => q{UPDATE orders SET amount = 3000000000 + :n WHERE id = :id;});
		await('count(*) FILTER (WHERE id > 3e9) > 0 AND count(*) FILTER (WHERE amount > 3e9) > 0 FROM order_copy');
	},
	'terminated handlers' => sub { during_call(sub { sql("SELECT pg_terminate_backend($_[0], 180000)") }) foreach 1 .. 2 },
	'kill -9 of the handler' => sub { during_call(\&crash) },
	'kill -9 of the postmaster' => sub { crash(0) });

# ---- the run ----

sql(guide(qr/CREATE TABLE orders/) . 'CREATE SEQUENCE keys');
fill();
step('the first rebuild', sub { sql($build) });
step($_, $steps{$_}) foreach shuffle(sort keys %steps);

# A row's events now change their partition with its customer.
sql(q{BEGIN; SELECT queen.drop_capture('orders', 'order_changes'); SELECT queen.declare_capture('orders', 'order_changes', '{"partition_by": ["customer"]}'); COMMIT});
step("$_, with partition_by", $steps{$_}) foreach 'a rebuild', 'kill -9 of the handler';
is($node->safe_psql('postgres', 'SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
check_log($node);

# ---- controls ----

redefine($function =~ s/ LOOP$/ LOOP CONTINUE WHEN e.message ->> 'op' = 'd';/mr);
sql('DELETE FROM orders WHERE id = 1');
is(differences(), '1|1|0', 'a handler that ignores deletions is noticed');

redefine($function);
sql(q{SELECT queen.configure('order_changes', '{"max_deliveries": 5, "retry_delay": 0}');
	ALTER TABLE totals RENAME total TO revenue; UPDATE orders SET amount = amount + 1 WHERE id = 3});
await(q{count(*) > 0 FROM queen.search_dead('order_changes')});
sql('ALTER TABLE totals RENAME revenue TO total');
is(differences(), '2|2|1', 'and so is a migration that outlasts limited retries');

done_testing();
