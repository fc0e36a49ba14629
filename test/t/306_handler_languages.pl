# Handlers in PL/Perl, which has state, system calls and loops of its own.
# tier: more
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
	declare($queue, function => 'nap(queen.delivery)');
	send_to($queue, 1 .. 4);
	# the server has signals of its own, which may end a few of the sleeps
	like(await_effects($queue, 4), qr/^1(=-1 \d)*=0/, "$queue: a handler has its own interpreter, and can sleep undisturbed");
}

declare('hung', function => 'hang()', queue => '"max_delivery_attempts": 1', handler => '"timeout": 5');
send_to('hung', 1);
handler_is('hung', q{state = 'blocked'});
like(sql(q{SELECT detail FROM queen.list_problems('hung') WHERE code = 'handler_blocked'}), qr/process \d+ does not react/, 'a call that cannot be interrupted is a problem');
PostgreSQL::Test::Utils::append_to_file($flag, '');
like(dead('hung'), qr/^1\|1\|/, 'when it returns, it has failed');
is(effects('hung'), '', 'and has no effect');
check_log($node);

done_testing();
