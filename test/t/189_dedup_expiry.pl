# The keeper pauses between its passes over dedup_keys for fifty times as long as it has looked in vain. The time that it
# takes to delete keys must not count, or under a high rate the table would grow without end.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('expiry', settings => "queen.maintain_interval = 1s\n");
my $no_keys = 'SELECT NOT EXISTS (SELECT FROM queen.log_txns)';

# fifty times this deletion is more than a test waits by default
$node->safe_psql('postgres', q{
	CREATE EXTENSION IF NOT EXISTS queen;
	SELECT queen.create_queue('q', options => '{"dedup_window": "1 s"}');
	CREATE TABLE deletions ();
	CREATE FUNCTION slow_at_first() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		PERFORM pg_sleep(5) WHERE NOT EXISTS (SELECT FROM public.deletions);
		INSERT INTO public.deletions DEFAULT VALUES;
		RETURN OLD;
	END $$;
	CREATE TRIGGER slow_at_first BEFORE DELETE ON queen.log_txns FOR EACH ROW EXECUTE FUNCTION slow_at_first()});

$node->safe_psql('postgres', q{SELECT queen.push('q', '1', dedup_key => 'first')});
ok($node->poll_query_until('postgres', $no_keys), 'a slow pass deletes an expired key');
$node->safe_psql('postgres', q{SELECT queen.push('q', '2', dedup_key => 'second')});
ok($node->poll_query_until('postgres', $no_keys), 'and does not put off the next pass');
is($node->safe_psql('postgres', 'SELECT count(*) FROM deletions'), '2', 'both deletions have fired the trigger');

check_log($node);
$node->stop;
done_testing();
