# After random migrations under writes, each copy equals its table, or the problem stands that a rebuild then ends.
# It runs as an ordinary role on stock settings. SEED=1 decides the writes, the migrations and their order.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use JSON::PP;
use List::Util qw(shuffle uniq);
use PostgreSQL::Test::Utils;
use Projection;
use Queen;
use Test::More;

my $node = projection_node(q{
	CREATE ROLE shop LOGIN;
	GRANT CREATE ON SCHEMA public TO shop;
	GRANT SET ON PARAMETER session_replication_role TO shop;
	SELECT queen.grant_admin('shop', queue_prefix => 'items'), queen.grant_handlers('shop')});
my $rows = 200;
my $serial = 0;

# ---- the captures and their copies ----

# By queue. A copy has a row for each value of its key.
my %captures = (
	items => { key => ['id'], options => {} },
	items_large => { key => ['id'], options => { where => 'amount > 500' } },
	items_by_code => { key => ['code'], options => { key => ['code'] } },
	items_by_region => { key => [ 'id', 'region' ], options => { partition_by => ['region'] } },
	items_narrow => { key => ['id'], options => { columns => ['amount'] } });
my @queues = sort keys %captures;
my @copies = ('items/second', map { "$_/first" } @queues);

# The columns that a capture must send under their former names too, and all names that are no longer in use.
my (%renamed, %retired);

sub declare
{
	my $json = JSON::PP->new->canonical;

	%renamed = ();
	return join '', map { "SELECT queen.declare_capture('items', '$_', '" . $json->encode({ partitions => 4, renamed => {}, %{ $captures{$_}{options} } }) . "');" } @queues;
}

sub create_table
{
	my ($name) = @_;

	return qq{
		CREATE TABLE $name (id int PRIMARY KEY, code text NOT NULL UNIQUE, region text NOT NULL, amount int, mood mood, moods mood[], spot spot, extra int);
		INSERT INTO $name SELECT n, 'k' || n, 'r' || n % 5, nullif((n * 37 + $serial) % 1000, 37 + $serial), m, ARRAY[m, NULL], jsonb_populate_record(NULL::spot, jsonb_build_object('mood', m)), n
		FROM generate_series(1, $rows) n, LATERAL (SELECT (enum_range(NULL::mood))[1 + n % 4]) v (m);};
}

sql(q{
	CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
	CREATE TYPE spot AS (mood mood, x int);

	-- The copies keep whole events, so that they need no migrations of their own.
	CREATE TABLE copies (copy text, key jsonb, event jsonb, PRIMARY KEY (copy, key));
	CREATE FUNCTION apply(name text, key_columns text[], events jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE e jsonb; k jsonb;
	BEGIN
		FOREACH e IN ARRAY events LOOP
			k := (SELECT jsonb_agg(coalesce(nullif(e -> 'after', 'null'), e -> 'before') ->> c) FROM unnest(key_columns) c);
			CASE e ->> 'op'
				WHEN 'e' THEN DELETE FROM copies WHERE copy = name;
				WHEN 'd' THEN DELETE FROM copies WHERE copy = name AND key = k;
				WHEN 'c', 'u', 'r' THEN INSERT INTO copies VALUES (name, k, e) ON CONFLICT (copy, key) DO UPDATE SET event = e;
			END CASE;
		END LOOP;
	END $$;

	-- Runs a writer's statement with the present names: 1 to 4 are the first columns, and 5 lists the others.
	CREATE SEQUENCE keys;
	CREATE FUNCTION write(statement text, id int, n int) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		LOCK items IN ROW EXCLUSIVE MODE;
		EXECUTE (SELECT format(statement, VARIADIC (array_agg(attname::text ORDER BY attnum))[1:4] || string_agg(attname, ',') FILTER (WHERE attnum > 4))
			FROM pg_attribute WHERE attrelid = to_regclass('items') AND attnum > 0 AND NOT attisdropped AND attgenerated = '' AND attidentity = '')
		USING id, n;
	END $$;} . create_table('items') . declare());
foreach my $copy (@copies)
{
	my ($queue, $group) = split '/', $copy;

	sql(qq{
		CREATE FUNCTION ${queue}_$group(events jsonb[]) RETURNS void RETURN apply('$copy', '{@{[ join ',', @{ $captures{$queue}{key} } ]}}', events);
		SELECT queen.declare_handler('$queue', '${queue}_$group(jsonb[])', '$group')});
}

# ---- writers ----

# Each changes one row, and new keys are unique, so no two deadlock or collide.
my %writes = (
	'insert@6' => q{INSERT INTO items (%1$s, %2$s, %3$s, %4$s) VALUES ($1, 'n' || nextval('keys'), 'r' || $2 %% 5, $2) ON CONFLICT DO NOTHING},
	'amount@4' => q{UPDATE items SET %4$s = nullif($2, $2 / 9 * 9) WHERE %1$s = $1},
	'region@3' => q{UPDATE items SET %3$s = 'r' || $2 %% 7 WHERE %1$s = $1},
	'code@2' => q{UPDATE items SET %2$s = 'n' || nextval('keys') WHERE %1$s = $1},
	'others@4' => q{UPDATE items SET (%5$s) = (SELECT %5$s FROM items WHERE %1$s %% 2 = 1 ORDER BY abs(%1$s - $2 / 5) LIMIT 1) WHERE %1$s = $1},
	'key@1' => q{UPDATE items SET %1$s = -nextval('keys') WHERE %1$s = $1},
	'delete@2' => q{DELETE FROM items WHERE %1$s = $1});
$_ = "SELECT write(\$w\$$_\$w\$, :id, :n);" foreach values %writes;
$writes{'rollback@1'} = "BEGIN; $writes{'delete@2'} ROLLBACK;";

# ---- what must hold ----

sub other_columns
{
	return split /\n/, sql(qq{
		SELECT attname FROM pg_attribute
		WHERE attrelid = 'items'::regclass AND attname ~ '^added' AND NOT attisdropped AND attgenerated = '' AND attidentity = '' ORDER BY attnum});
}

# A query for some rows that differ as text: 1 marks the table's, and -1 the copy's. A missing column counts as null.
sub comparison
{
	my ($copy) = @_;
	my $capture = $captures{ $copy =~ s{/.*}{}r };
	my ($where, $columns) = @{ $capture->{options} }{qw(where columns)};
	my $former = join '', map { " || jsonb_build_object('$_', $renamed{$_})" } sort keys %renamed;
	my %is_sent = map { ($renamed{$_} // $_) => 1 } 'id', @{ $columns // [] };
	my $sent = $columns ? "AND key IN ('" . join("', '", keys %is_sent, grep { $is_sent{ $renamed{$_} } } keys %renamed) . "')" : '';
	my $retired = join ',', grep { !$renamed{$_} } keys %retired;

	$where = ($where // 'true') =~ s/(\w+)/$renamed{$1} \/\/ $1/ger;
	return qq{
		SELECT '$copy', sum(side), content FROM (
			SELECT (SELECT jsonb_object_agg(key, value) FROM jsonb_each(to_jsonb(i) $former) WHERE value <> 'null' $sent)::text, 1 FROM items i WHERE $where
			UNION ALL
			SELECT (SELECT jsonb_object_agg(key, value) FROM jsonb_each(event -> 'after') WHERE value <> 'null' AND key <> ALL ('{$retired}'))::text, -1
			FROM copies WHERE copy = '$copy') s (content, side)
		GROUP BY content HAVING sum(side) <> 0 ORDER BY content LIMIT 4};
}

sub wrong_copies
{
	catch_up(@copies);

	my $differences = sql(join ';', map { comparison($_) } sort @copies);

	note($differences) if $differences;
	return join ' ', uniq($differences =~ /^([^|]+)/mg);
}

# The problems of captures, as "severity code queue/group".
sub problems
{
	return sql(q{
		SELECT string_agg(concat(severity, ' ', code, ' ', queue, '/' || consumer_group), ', ' ORDER BY code, concat(queue, '/', consumer_group) COLLATE "C")
		FROM queen.list_problems() WHERE code ~ '^capture'});
}

sub gaps { return join ', ', map { "critical capture_gap $_" } sort @_; }
sub rebuild { sql(join '', map { "SELECT queen.rebuild('" . s{/}{', '}r . "');" } @_); }

sub under_writes
{
	my ($action) = @_;

	start_writers($rows, %writes);
	$action->();
	await_writes();
	stop_writers();
}

sub is_right
{
	my ($name) = @_;

	is(wrong_copies(), '', "all copies equal the table after $name");
	is(problems() . sql('SELECT problem FROM queen.list_captures() WHERE problem IS NOT NULL'), '', 'and there is no problem');
}

# Each round is checked by itself, because the next would send the rows again and hide its mistakes.
sub heals
{
	my ($name, $action) = @_;

	under_writes(ref $action ? $action : sub { sql($action) });
	is_right($name);
}

sub migrates
{
	foreach my $statement (@_) { heals($statement, $statement); }
}

# The copies have lost a change. Each has the problem until it is rebuilt itself.
sub leaves_gaps
{
	my ($name, @spoiled) = @_;
	my ($first, @others) = shuffle(@spoiled);

	is(wrong_copies(), join(' ', sort @spoiled), "$name spoils copies");
	is(problems(), gaps(@spoiled), 'and each of them has the problem');
	under_writes(sub { rebuild($first) });
	is(wrong_copies(), join(' ', sort @others), "the rebuild of $first repairs that copy");
	is(problems(), gaps(@others), 'and ends only its problem');
	heals('the other rebuilds', sub { rebuild(@others) }) if @others;
}

# ---- migrations ----

# A statement that adds a column with values.
sub addition
{
	my $name = 'added' . ++$serial;

	return "ALTER TABLE items ADD $name " . ($_[0] // pick("int DEFAULT $serial", "int NOT NULL DEFAULT $serial", 'int DEFAULT random() * 1000')) . ';';
}

# A column that rounds may change or drop.
sub some_column
{
	heals('a new column', addition()) unless other_columns();
	return pick(other_columns());
}

# Deletes a row that is in every copy, and that no writer touches.
my $deletion = 'DELETE FROM items WHERE id = (SELECT max(id) FROM items WHERE id % 2 = 1 AND amount > 800);';

sub renamed_label
{
	my $label = pick(split /\n/, sql('SELECT unnest(enum_range(NULL::mood))'));

	return "ALTER TYPE mood RENAME VALUE '$label' TO 'mood" . ++$serial . "';";
}

sub rename_column
{
	my ($old, $new) = @_;

	$_ eq $old and $_ = $new foreach values %renamed;
	$renamed{$old} = $new;
	$retired{$old} = 1;
	delete $renamed{$new};
	delete $retired{$new};
	heals("$old is renamed to $new", "ALTER TABLE items RENAME $old TO $new");
	is(sql('SELECT bool_or(queen.declare_capture(source, queue, options)) FROM queen.list_captures()'), 'f', 'declaring the listed options changes nothing');
}

sub refused
{
	my ($statement) = @_;

	like(error_of($statement), qr/ERROR: .*cannot capture table/, "$statement is refused");
}

sub constraint_of { return sql("SELECT conname FROM pg_constraint WHERE conrelid = 'items'::regclass AND contype = '$_[0]'"); }
sub trigger_of { return sql("SELECT quote_ident(tgname) FROM pg_trigger WHERE tgrelid = 'items'::regclass AND pg_get_triggerdef(oid) ~ '''$_[0]'''"); }
sub copies_of { return grep { m{^$_[0]/} } @copies; }

# Kills the postmaster or the keeper while the keeper has sent some rows, and cannot send the last odd one.
sub crash_at_locked_row
{
	my ($holder, $has_begun) = @_;

	await("count(*) > 0 FROM copies WHERE event ->> 'op' = 'r' AND $has_begun");
	like(sql('SELECT problem FROM queen.list_captures()'), qr/its rows are being sent again/, 'a capture says that its rows are being sent again');
	like(problems(), qr/^notice capture_resend/, 'and so does a notice');
	crash(pick(0, keeper()));
	$holder->{run}->kill_kill;
}

my $row_lock = 'BEGIN; SELECT FROM items WHERE id % 2 = 1 AND amount > 800 ORDER BY id DESC LIMIT 1 FOR UPDATE;';

my %rounds = (
	'added columns' => sub {
		migrates(addition(), addition(pick('int', 'int GENERATED ALWAYS AS IDENTITY')));
	},
	'a dropped column' => sub { migrates('ALTER TABLE items DROP ' . some_column()) },
	'a cascade' => sub {
		heals("a column with its domain's default", 'CREATE DOMAIN grade AS int DEFAULT 3;' . addition('grade'));
		migrates('DROP DOMAIN grade CASCADE');
	},
	'a replaced column' => sub {
		my $column = some_column();

		migrates("ALTER TABLE items DROP $column, ADD $column int DEFAULT -1");
	},
	'a changed type' => sub {
		my $column = some_column();

		migrates("ALTER TABLE items ALTER $column TYPE " . pick('numeric(12, 2)', 'text'));
		migrates('ALTER TABLE items ALTER extra TYPE int USING (extra + 1) % 1000');
		sql("ALTER TABLE items DROP $column");
	},
	'a wider key' => sub { migrates('ALTER TABLE items ALTER id TYPE bigint') },
	'a changed expression' => sub {
		migrates(addition('int GENERATED ALWAYS AS (1) STORED'));
		return if sql('SHOW server_version_num') < 170000;
		migrates("ALTER TABLE items ALTER added$serial SET EXPRESSION AS (2)");
	},
	'a renamed column' => sub {
		my $column = some_column();

		rename_column($column, 'added' . ++$serial);
		rename_column("added$serial", 'added' . ++$serial) if rand() < 0.5;
		heals('a declaration that ends the former names', declare());
	},
	'a renamed column of the options' => sub {
		my $column = pick(qw(id code region amount));

		rename_column($column, "new_$column");
		rename_column("new_$column", $column);
		heals('a declaration that ends the former names', declare());
	},
	'an enum' => sub { migrates(renamed_label()) },
	'a composite type' => sub {
		my $field = 'field' . ++$serial;

		migrates("ALTER TYPE spot ADD ATTRIBUTE $field int",
			pick("ALTER TYPE spot RENAME ATTRIBUTE $field TO new_$field", "ALTER TYPE spot DROP ATTRIBUTE $field"));
	},
	'more columns' => sub {
		push @{ $captures{items_narrow}{options}{columns} }, pick(qw(mood spot extra));
		heals('a declaration of more columns', declare());
	},
	'another condition' => sub {
		$captures{items_large}{options}{where} = pick('amount > 700 OR amount IS NULL', 'amount > 800 OR amount % 2 = 0');
		heals('a declaration of another condition', declare());
	},
	'several at once' => sub {
		my @statements = shuffle(addition(), renamed_label(), 'UPDATE items SET extra = 1 WHERE id = 3;', $deletion);

		heals('several statements', pick("@statements", "BEGIN; LOCK items; @statements COMMIT"));
	},
	'a rollback' => sub { heals('a migration that rolls back', 'BEGIN;' . addition() . 'ALTER TABLE items RENAME amount TO sum; ROLLBACK') },
	'a renamed table' => sub {
		heals('a table is renamed, and renamed back', addition() . 'BEGIN; ALTER TABLE items RENAME TO things; ALTER TABLE things RENAME TO items; COMMIT');
		sql(declare());
	},
	'a rewrite' => sub { heals('a rewrite during a resend', addition() . pick('VACUUM FULL items', 'REINDEX TABLE CONCURRENTLY items')) },
	'disabled triggers' => sub {
		heals("DISABLE TRIGGER $_", "ALTER TABLE items DISABLE TRIGGER $_; $deletion ALTER TABLE items ENABLE TRIGGER $_") foreach qw(ALL USER);
	},
	'refusals' => sub {
		heals('refused statements', sub {
			refused("ALTER TABLE items $_") foreach 'ALTER id TYPE bigint USING id + 1000000', q{ALTER code TYPE text USING code || 'x'},
			  'ALTER region TYPE text USING upper(region)', 'ALTER amount TYPE int USING amount * 2', 'DROP code CASCADE', 'DROP region', 'DROP amount',
			  'ALTER code DROP NOT NULL', 'DROP CONSTRAINT ' . constraint_of('u');
		});
	},

	'a crash during a resend' => sub {
		heals('a crash during a resend', sub {
			my ($migration, $holder) = (session(), session());

			# The holder gets the table right after the migration, but the keeper may still be faster.
			wait_until(sub {
				$holder->query_safe('SET client_min_messages = error; ROLLBACK');
				$migration->query_safe('SET client_min_messages = error; BEGIN;' . addition());
				$holder->query_until(qr/sent/, "\\echo sent\n$row_lock\n");
				await("count(*) > 0 FROM pg_locks WHERE pid = $holder->{pid} AND NOT granted");
				$migration->query_safe('COMMIT');
				$holder->query_safe('SELECT');
				return sql(q{SELECT count(problem) FROM queen.list_captures()});
			}, 'the holder to be first');
			$migration->quit;
			crash_at_locked_row($holder, "event -> 'after' ? 'added$serial'");
		});
	},
	'a crash during a rebuild' => sub {
		my $copy = pick(@copies);

		heals("a crash during the rebuild of $copy", sub {
			my $holder = session();

			sql(qq{UPDATE copies SET event = '{"after": {}}' WHERE copy = '$copy' AND key::text ~ '^\\["k?\\d*[13579]"'; INSERT INTO copies VALUES ('$copy', '"stray"', '{"after": {}}')});
			$holder->query_safe($row_lock);
			rebuild($copy);
			await(q{count(*) = 0 FROM copies WHERE key = '"stray"'});
			crash_at_locked_row($holder, "copy = '$copy'");
		});
	},
	'a crash before a copy is emptied' => sub {
		my $copy = pick(@copies);

		heals("a crash before the rebuild has emptied $copy", sub {
			my $holder = session();

			sql(qq{INSERT INTO copies VALUES ('$copy', '"stray"', '{"after": {}}')});
			$holder->query_safe(q{BEGIN; SELECT FROM copies WHERE key = '"stray"' FOR UPDATE});
			rebuild($copy);
			await("count(*) > 0 FROM pg_stat_activity WHERE $holder->{pid} = ANY (pg_blocking_pids(pid))");
			crash(0);
			$holder->{run}->kill_kill;
		});
	},

	'a replica' => sub {
		under_writes(sub { sql("SET session_replication_role = replica; $deletion") });
		leaves_gaps('a write as a replica', @copies);
	},
	'a trigger by name' => sub {
		foreach my $verb (qw(DISABLE DROP))
		{
			my $queue = pick(@queues);
			my $trigger = trigger_of($queue);

			under_writes(sub {
				sql($verb eq 'DROP' ? "DROP TRIGGER $trigger ON items; $deletion" . declare()
					: "ALTER TABLE items DISABLE TRIGGER $trigger; $deletion ALTER TABLE items ENABLE TRIGGER $trigger");
			});
			leaves_gaps("$verb TRIGGER for $queue", copies_of($queue));
		}
	},
	'a replaced primary key' => sub {
		my $replace = sub { 'ALTER TABLE items DROP CONSTRAINT ' . constraint_of('p') . ", ADD PRIMARY KEY ($_[0]), $_[1]" };
		my @keyed_by_it = grep { !/code/ } @copies;

		push @{ $captures{items_narrow}{options}{columns} }, 'code';
		heals('a primary key with more columns', declare() . $replace->('id, code', 'ADD CONSTRAINT one_id UNIQUE (id)'));
		under_writes(sub { sql($replace->('id', 'DROP CONSTRAINT one_id')) });
		is(problems(), gaps(@keyed_by_it), 'a primary key that lacks a former column is a problem, unless the capture has its own key');
		heals('their rebuilds', sub { rebuild(@keyed_by_it) });
	},
	'a dropped table' => sub {
		$serial++;
		under_writes(sub { sql('BEGIN; DROP TABLE items;' . create_table('items') . declare() . 'COMMIT') });
		leaves_gaps('a table that is dropped and created again', @copies);
	},
	'a swap' => sub {
		$serial++;
		under_writes(sub { sql(create_table('successor') . 'BEGIN; ALTER TABLE items RENAME TO former; ALTER TABLE successor RENAME TO items; COMMIT') });
		is(problems(), join(', ', map { "critical capture_broken $_" } sort { "$a/" cmp "$b/" } @queues), 'a swap is a problem of each queue');
		is(sql('SELECT count(problem) FROM queen.list_captures()'), scalar @queues, 'and of each capture');
		heals('the steps that follow a swap', sub {
			sql(join('', map { "SELECT queen.drop_capture('former', '$_');" } @queues) . declare());
			rebuild(@copies);
		});
		heals('the former table is dropped', 'DROP TABLE former');
	});

# ---- the run ----

heals('the first rebuild', sub { rebuild(@copies) });
$rounds{$_}->() foreach shuffle(sort keys %rounds);
is($node->safe_psql('postgres', 'SELECT * FROM queen.verify()'), '', 'queen.verify() finds nothing');
check_log($node);

# ---- controls ----

my $function = sql(q{SELECT pg_get_functiondef('apply'::regproc)});

sql($function =~ s/WHEN 'c', 'u', 'r'/WHEN 'r' THEN NULL; WHEN 'c', 'u'/r . ';' . addition());
is(wrong_copies(), join(' ', sort grep { !/narrow/ } @copies), 'handlers that ignore rows that are sent again are noticed');

sql($function =~ s/DELETE FROM copies WHERE copy = name;/NULL;/r . "; SET session_replication_role = replica; $deletion");
rebuild(@copies);
is(wrong_copies(), join(' ', sort @copies), 'and so are those that do not empty their copies');

done_testing();
