# Handlers in PL/Perl, which has state, system calls and loops of its own.
# CI runs the tier "more" on a server without PL/Perl.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Handlers;
use Queen;
use Test::More;

my $node = handlers_node('handler_languages');
my $flag = $node->data_dir . '/go_on';

plan skip_all => 'not available: PL/Perl' if !sql(q{SELECT count(*) FROM pg_available_extensions WHERE name = 'plperlu'});
sql(q{
	CREATE EXTENSION plperlu;
	CREATE FUNCTION nap(job queen.delivery) RETURNS void LANGUAGE plperlu AS $$
		my $result = select(undef, undef, undef, 0.2);

		spi_exec_query("INSERT INTO effects (queue, n, seen) VALUES ('$_[0]{queue}', " . ++$_SHARED{calls} . ", $result)");
	$$;
	CREATE FUNCTION hang() RETURNS void LANGUAGE plperlu AS $$
		spi_exec_query("INSERT INTO effects (queue, n) VALUES ('hung', 1)");
		sleep 1 while !-e 'go_on' && -e 'postmaster.pid';
	$$});

foreach my $queue (qw(first second))
{
	new_role($queue);
	declare($queue, role => $queue, function => 'nap(queen.delivery)');
	send_to($queue, 1 .. 4);
	# the server has signals of its own, which may end a few of the sleeps
	like(await_effects($queue, 4), qr/^1(=-1 \d)*=0/, "$queue: a role's handlers have their own interpreter, and can sleep undisturbed");
}

declare('hung', function => 'hang()', queue => '"max_delivery_attempts": 1', handler => '"timeout": 5');
send_to('hung', 1);
handler_is('hung', q{state = 'blocked'});
like(sql(q{SELECT detail FROM queen.list_problems('hung') WHERE code = 'handler_blocked'}), qr/process \d+ does not react/, 'a call that cannot be interrupted is a problem');
PostgreSQL::Test::Utils::append_to_file($flag, '');
like(dead('hung'), qr/^1\|1\|/, 'when it returns, it has failed');
is(effects('hung'), '', 'and has no effect');

sql(q{
	CREATE FUNCTION block() RETURNS void LANGUAGE plperlu AS $$
		mkdir 'blocked';
		sleep 1 while -e 'blocked' && -e 'postmaster.pid';
	$$});
declare('deaf', function => 'act(jsonb[])', queue => '"max_delivery_attempts": 1');

my ($id) = split /\n/, send_to('deaf', q{1, "do": "SELECT block()"}, 2);

await(q{isdir FROM pg_stat_file('blocked', true)});
sql("SELECT queen.cancel_job('deaf', '$id')");
handler_is('deaf', q{state = 'blocked'});
rmdir $node->data_dir . '/blocked';
is(await_effects('deaf', 1), 2, 'a call that notices its cancel late costs the rest of its batch nothing');
is(sql(q{SELECT count(*) FROM queen.list_problems('deaf') WHERE code = 'handler_blocked'}), 0, 'and the problem ends with it');
check_log($node);

done_testing();
