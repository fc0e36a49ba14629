# Users' triggers on queen's tables: wherever their functions are, they fire, and as the role that the manual names. A trigger
# on a table of a logical subscriber may push.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('triggers', streaming => 'logical', settings => "wal_retrieve_retry_interval = 100ms\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };

$sql->(q{
	CREATE TABLE fired (name text, who text);
	GRANT INSERT ON fired TO PUBLIC;
	CREATE FUNCTION queen.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.fired VALUES (TG_NAME, current_user); RETURN NEW; END $$;
	CREATE TRIGGER before BEFORE INSERT ON queen.messages FOR EACH ROW EXECUTE FUNCTION queen.note();
	CREATE TRIGGER after AFTER INSERT ON queen.messages FOR EACH ROW EXECUTE FUNCTION queen.note();
	CREATE TRIGGER flush BEFORE INSERT ON queen.log_segments FOR EACH ROW EXECUTE FUNCTION queen.note();
	CREATE FUNCTION send() RETURNS void LANGUAGE sql SECURITY DEFINER AS $$ SELECT queen.push('log', '0'), queen.enqueue('work', '0') $$;
	CREATE ROLE outsider;
	SET ROLE outsider;
	SELECT send()});
is($sql->(q{SELECT string_agg(name, ' ' ORDER BY name) FROM fired}), 'after before flush', 'triggers whose function is in schema queen fire');
is($sql->('SELECT * FROM queen.verify()'), '', q{… and queen's own do not count the message again});
is( $sql->(q{SELECT string_agg(name, ' ' ORDER BY name) FROM fired WHERE who = 'outsider'}),
	$node->pg_version < 18 ? 'after flush' : 'flush',
	'those that run as the role that commits');
$sql->('DROP FUNCTION queen.note CASCADE');

# ---- a subscriber. From PostgreSQL 16 on, it runs triggers as the table's owner, in a security-restricted operation. ----

$sql->('CREATE DATABASE publisher');
my $publish = sub { return $node->safe_psql('publisher', $_[0]) };
$publish->('CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1); CREATE PUBLICATION p FOR TABLE orders');
$publish->(q{SELECT pg_create_logical_replication_slot('s', 'pgoutput')});
my $connection = $node->connstr . ' dbname=publisher';
$sql->(qq{
	CREATE ROLE shop;
	SELECT queen.grant_producer('shop', queue_prefix => 'order');
	CREATE TABLE orders (id int PRIMARY KEY);
	ALTER TABLE orders OWNER TO shop;
	CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS \$\$
	BEGIN
		PERFORM queen.push('orders', to_jsonb(NEW.id)), queen.enqueue('order jobs', to_jsonb(NEW.id)),
			queen.schedule('orders', NEW.id::text, '0', delay => '1 h');
		PERFORM queen.cancel_job('order jobs', message_id) FROM queen.enqueue_many('order jobs', '[{"message": 0}, {"message": 0, "delay": 9999}]');
		IF NEW.id < 0 THEN
			PERFORM queen.push('forbidden', '0');
		END IF;
		RETURN NULL;
	END \$\$;
	CREATE TRIGGER tell AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION tell();
	ALTER TABLE orders ENABLE ALWAYS TRIGGER tell;
	CREATE SUBSCRIPTION s CONNECTION '$connection' PUBLICATION p WITH (create_slot = false, disable_on_error = true)});
my $stopped = 'EXISTS (SELECT FROM pg_subscription WHERE NOT subenabled)';
wait_for_sql($node, "SELECT bool_and(srsubstate = 'r') OR $stopped FROM pg_subscription_rel", 'the initial copy');
$publish->('INSERT INTO orders VALUES (2)');
wait_for_sql($node, "SELECT count(*) = 2 OR $stopped FROM orders", 'the second order');
is( $sql->(q{SELECT (SELECT string_agg(message::text, ' ') FROM queen.peek('orders')),
		(SELECT count FROM queen.count_jobs('order jobs', 'ready')), queen.count_timers('orders')}),
	'1 2|2|2', 'a trigger pushes, enqueues, cancels and schedules, for copied rows and for streamed ones');
if ($node->pg_version >= 16)
{
	$publish->('INSERT INTO orders VALUES (-1)');
	wait_for_sql($node, "SELECT count(*) = 3 OR $stopped FROM orders", 'the third order');
	like(slurp_file($node->logfile), qr/ERROR: .*"forbidden"/, q{… with the rights of the table's owner only});
}

is($sql->('SELECT * FROM queen.verify()'), '', 'all tables agree');
check_log($node);
$node->stop;
done_testing;
