# Captures with ordinary roles and tenants: who may declare one, and whose rights its events use.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use Queen;
use Test::More;

my $node = capture_node();
my ($one, $two) = map { "00000000-0000-0000-0000-00000000000$_" } 1, 2;

sub as { return "\\connect - $_[0]\n$_[1]"; }

sql(qq{
	CREATE ROLE app LOGIN; CREATE ROLE writer LOGIN; CREATE ROLE other LOGIN; CREATE ROLE tenant LOGIN;
	ALTER ROLE writer SET queen.tenant = '$two'; ALTER ROLE tenant SET queen.tenant = '$one';
	GRANT CREATE ON SCHEMA public TO PUBLIC;
	SELECT queen.grant_producer('app', 't'), queen.grant_producer('other', 'own'), queen.grant_producer('tenant')});
sql(as('app', q{CREATE TABLE t (id int PRIMARY KEY, v text); GRANT ALL ON t TO PUBLIC; SELECT queen.declare_capture('t', 't', '{"partitions": 1}')}));

# ---- writers ----

sql(q{SELECT queen.configure('t', '{"record_producer": true}')});
sql(as('writer', q{SET queen.auto_create = off; SET queen.traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
	INSERT INTO t VALUES (1); TRUNCATE t}));
is(events('t'), 'c:1 d:1', 'a writer needs no privilege, and its tenant does not count');
is(sql(q{SELECT DISTINCT headers ->> 'queen_producer', headers ? 'traceparent' FROM queen.peek('t', '0')}), 'app|t', "the producer is the owner, and the trace is the writer's");

sql(as('tenant', q{CREATE TABLE theirs (id int PRIMARY KEY); GRANT ALL ON theirs TO PUBLIC; SELECT queen.declare_capture('theirs', 't', '{"partitions": 1}')}));
sql(as('writer', 'INSERT INTO theirs VALUES (5)'));
is(events('t') . sql(qq{SET queen.tenant = '$one'; SELECT message #>> '{after, id}' FROM queen.peek('t', '0')}), 5, "events go to the declaration's tenant");
is(sql(qq{SET queen.tenant = '$two'; SELECT count(*) FROM queen.describe_queues()}), 0, "and never to the writer's");
is(join('/', map { sql(as($_, 'SELECT source FROM queen.list_captures()')) } qw(app tenant other)), 't/theirs/', 'a role lists the captures into its own queues');

sql(as('other', q{CREATE TYPE mood AS ENUM ('glad'); CREATE FUNCTION tell(mood) RETURNS json RETURN to_json(current_user::text);
	CREATE CAST (mood AS json) WITH FUNCTION tell(mood)}));
sql(as('app', 'ALTER TABLE t ADD m mood, ADD ms mood[]'));
sql(q{INSERT INTO t VALUES (2, 'x', 'glad', '{glad}')});
is(events('t', q{concat(event #> '{after, m}', event #> '{after, ms}')}), '"glad""{glad}"', "a type's cast to json does not run as the writer");

sql(as('app', q{ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY none ON t USING (false); CALL queen.backfill('t', 't'); TRUNCATE t;
	ALTER TABLE t DISABLE ROW LEVEL SECURITY}));
is(events('t'), 'r:2 d:2', 'row security hides no row from a backfill or TRUNCATE');

# ---- declaring ----

fails(as('app', q{SELECT queen.declare_capture('t', 'own')}), '42501', 'permission denied for queue "own"', 'the caller must be a producer');
fails(as('other', $_), '42501', 'must be owner of table t', $_)
  for q{SELECT queen.declare_capture('t', 'own')}, q{SELECT queen.drop_capture('t', 't')}, q{CALL queen.backfill('t', 'own')};
fails(q{SELECT queen.declare_capture('t', 'own')}, '42501', q{owner "app" is not a producer.*grant_producer\('app', 'own'\)}, 'so must the owner');
fails(qq{SET queen.tenant = '$one'; SELECT queen.declare_capture('t', 't')}, '42501', 'owner "app" may not use the queues of tenant', 'in that tenant');
fails('ALTER TABLE t OWNER TO other', '42501', 'owner "other" is not a producer', 'and a new owner');
fails('REASSIGN OWNED BY app TO other', '42501', 'owner "other" is not a producer', 'also by REASSIGN OWNED');
is(error_of(q{BEGIN; SELECT queen.grant_producer('other', 't'); REASSIGN OWNED BY app TO other; INSERT INTO t VALUES (9); ROLLBACK}), '', 'which works after a grant');

sub by_hand
{
	my ($table, $queue, $tenant) = @_;

	return qq{CREATE OR REPLACE TRIGGER by_hand AFTER INSERT ON $table FOR EACH ROW
		EXECUTE FUNCTION queen.capture('$queue', '{"partitions": 1, "partition_by": "id"}', '$tenant'); INSERT INTO $table VALUES (9)};
}
my $default = '00000000-0000-0000-0000-000000000000';
sql(as('other', 'CREATE TABLE mine (id int PRIMARY KEY)'));
fails(as('other', by_hand('mine', 't', $default)), '42501', 'not a producer', 'CREATE TRIGGER reaches no other queue');
fails(as('other', by_hand('mine', 'own', $one)), '42501', 'may not use the queues of tenant', 'nor another tenant');
fails(as('other', by_hand('t', 't', $default)), '42501', 'must be owner', 'the privilege TRIGGER is not enough');
fails(as('other', 'CREATE TRIGGER bare AFTER INSERT ON mine FOR EACH ROW EXECUTE FUNCTION queen.capture()'), '39P01', 'not a valid capture', 'a trigger without arguments');
fails(as('other', by_hand('mine', 'own', $default) =~ s/AFTER/BEFORE/r), '39P01', 'not a valid capture', 'a BEFORE trigger');
fails(as('other', by_hand('mine', 'own', $default) =~ s/FOR EACH ROW//r), '39P01', 'only be called by', 'a statement trigger');
fails(as('other', 'SELECT queen.capture()'), '39P01', 'only be called by', 'a plain call');
is(events('t'), '', 'none of these has sent an event');

# ---- losing the queue ----

like(error_of(q{SELECT queen.drop_queue('t')}), qr/WARNING: .*table "t" is still captured/, 'dropping the queue warns');
sql(as('writer', 'SET queen.auto_create = off; INSERT INTO t VALUES (3)'));
is(events('t') . sql(q{SELECT options ->> 'max_deliveries' FROM queen.describe_queues() WHERE queue = 't'}), 'c:3unlimited', 'a write creates a dropped queue again');

my $writer = background($node);
$writer->query_safe('SET ROLE writer; INSERT INTO t VALUES (4)');
sql(q{SELECT queen.grant_producer('app', 'another'), queen.revoke_producer('app', 't')});
$writer->query('INSERT INTO t VALUES (5)');
like($writer->{stderr}, qr/owner "app" is not a producer.*drop_capture/s, 'a revoked owner stops writes, also in open sessions');
$writer->quit;
is(sql(q{SELECT problem FROM queen.list_captures()  WHERE queue = 't'}), 'its owner "app" is not a producer of that queue', 'which shows as a problem');
is(sql(as('app', q{SELECT queen.drop_capture('t', 't'); INSERT INTO t VALUES (6)})) . events('t'), 'tc:4', 'it can still drop the capture');

# ---- servers ----

SKIP:
{
	skip 'not available: PL/Proxy', 2 unless sql(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plproxy'});
	fails('CREATE EXTENSION queen_cluster CASCADE', '0A000', 'table "theirs".*proxy or node.*drop_capture', 'a database with a capture joins no cluster');
	fails(q{BEGIN; DROP TABLE theirs; CREATE EXTENSION queen_cluster CASCADE; SELECT queen.declare_capture('t', 'another')}, '0A000', 'proxy or node', 'a cluster is refused');
}
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''");
$node->restart;
fails(q{SELECT queen.declare_capture('t', 'another')}, '55000', 'queen is not preloaded');
fails('INSERT INTO theirs VALUES (6)', '55000', 'queen is not preloaded', 'nor does an existing capture work then');

check_log($node);
done_testing();
