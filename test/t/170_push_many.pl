# Messages that push_many stored as text: after a crash, a restore and a promotion, and in other encodings than UTF-8.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('primary', streaming => 1, settings => 'max_prepared_transactions = 1');
my $bytes = q{SELECT string_agg(encode(convert_to(message #>> '{}', getdatabaseencoding()), 'hex'), ' ' ORDER BY msg_offset)};
my $pop = "$bytes FROM queen.pop('q', 'g', 10, auto_ack => true)";
my $expected = 'c3a9 e282ac f09f9880 5c7530306539';

$node->safe_psql('postgres', "CREATE DATABASE $_ TEMPLATE template0 ENCODING '$_' LOCALE 'C'") foreach qw(utf8 latin1 sql_ascii);
$node->safe_psql($_, 'CREATE EXTENSION queen') foreach qw(utf8 latin1);
$node->safe_psql('utf8', <<'SQL');
SELECT queen.push_many('q', ARRAY['"\u00e9"', '"\u20AC"']);
BEGIN;
SELECT queen.push_many('q', ARRAY['"\ud83d\ude00"', '"\\u00e9"']);
PREPARE TRANSACTION 'later';
SQL
$node->stop('immediate');
$node->start;
$node->safe_psql('utf8', q{COMMIT PREPARED 'later'});
is($node->safe_psql('utf8', "$bytes FROM queen.peek('q')"), $expected, 'texts survive a crash, also in a prepared transaction');

my $dump = $node->basedir . '/dump';
$node->command_ok([ 'pg_dump', '-Fc', '-f', $dump, 'utf8' ], 'dump');
$node->command_ok([ 'pg_restore', '--exit-on-error', '-d', 'sql_ascii', $dump ], 'restore into SQL_ASCII');
is($node->safe_psql('sql_ascii', $pop), $expected, 'they convert where their escapes would not');

foreach my $case ([ 'latin1', '20ac' ], [ 'sql_ascii', '00e9' ])
{
	my ($database, $code) = @$case;
	my (undef, undef, $error) = $node->psql($database, qq{SELECT queen.push_many('q', ARRAY['1', '"\\u$code"'])});

	like($error, qr/ERROR:  messages\[2\]: /, "$database refuses an escape that it lacks");
}
$node->safe_psql('latin1', q{SELECT queen.push_many('q', ARRAY['"\u00e9"', '"' || chr(233) || '"'])});
is($node->safe_psql('latin1', $pop), 'e9 e9', 'and stores one that it has in its own encoding');

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
is($standby->safe_psql('utf8', "$bytes FROM queen.peek('q')"), $expected, 'a standby reads them');
like(($standby->psql('utf8', q{SELECT queen.push_many('q', '{}')}))[2], qr/cannot execute queen.push_many\(\) in a read-only/, 'and refuses to push');
$standby->promote;
$standby->safe_psql('utf8', q{SELECT queen.push_many('q', '{1}')});
is($standby->safe_psql('utf8', $pop), "$expected 31", 'after its promotion the log goes on');
is($standby->safe_psql('utf8', 'SELECT count(*) FROM queen.verify()'), '0', 'and is sound');

check_log($_) foreach $node, $standby;
$_->stop foreach $standby, $node;
done_testing();
