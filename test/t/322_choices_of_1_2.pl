# What an admin has chosen or built under 1.2 still holds after an update or a restore, and a database of 1.3 stays as it is.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('choices');

sub sql { return $node->safe_psql('postgres', $_[0]); }

my $old = q{DROP EXTENSION queen CASCADE; CREATE EXTENSION queen VERSION '1.2';
	SELECT queen.create_queue('chosen', 'work', '{"visibility_timeout": "5 s"}'), queen.declare_queue('declared', 'log', '{"lease_time": "1 min"}'),
		queen.create_queue('long', 'work', '{"visibility_timeout": "1 h"}'), queen.enqueue_array('plain', ARRAY['{"to": "ann"}'])};
my $timeouts = q{SELECT string_agg(options ->> 'worker_timeout', ' ' ORDER BY queue) FROM queen.describe_queues()};

sql("$old; ALTER EXTENSION queen UPDATE");
is(sql($timeouts), '00:00:00 00:00:00 00:05:00 00:05:00', 'a timeout that was chosen under 1.2 is not overruled by worker_timeout');
sql("$old; ALTER EXTENSION queen UPDATE TO '1.3'; ALTER EXTENSION queen UPDATE");
is(sql($timeouts), join(' ', ('00:05:00') x 4), 'queues that have run under 1.3 keep its default');

is(sql(q{ALTER TABLE queen.messages ALTER message_text TYPE json USING message_text::json;
	SELECT message_text ->> 'to' FROM queen.messages; SELECT message ->> 'to' FROM queen.dequeue('plain')}), "ann\nann", 'message_text can become json again');

my $dump = PostgreSQL::Test::Utils::tempdir . '/dump';
my @restore = ('pg_restore', '--single-transaction', '-d', $node->connstr('restored'), $dump);

sql("$old; CREATE VIEW recipients AS SELECT message_text ->> 'to' FROM queen.messages; CREATE DATABASE restored");
system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres'));
command_fails_like(\@restore, qr/text ->> text/, 'by default, message_text is restored as text');
{
	local $ENV{PGOPTIONS} = '-c queen.json_message_text=on';
	command_ok(\@restore, 'with queen.json_message_text, a view that reads it as json is restored');
}
is($node->safe_psql('restored', q{TABLE recipients; SELECT message ->> 'to' FROM queen.dequeue('plain'); SELECT count(*) FROM queen.verify()}),
	"ann\nann\n0", 'the view and the queue work');

check_log($node);
done_testing();
