# What retention deletes before a group has completed it is counted for that group.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Replays;
use Test::More;

# The test runs the cleanup by hand.
turn_off('cleanup');
my $node = with_clock(sub { new_node('losses', settings => clock_settings()) });
use_database($node, 'postgres');

sub counts_after
{
	advance_clock($_[0] * 3600);
	sql('CALL queen.maintain()');
	return sql(q{SELECT string_agg(weight::text, ' ' ORDER BY weight) FROM queen.dismissals WHERE code = 'count of lost messages'});
}

sql(qq{SELECT queen.create_queue('$_', options => '{"retention": "1 h"}'), queen.subscribe('$_', 'absent'), send('$_', '{1, 2, 3, 4, 5}'), send('$_', '{6, 7}', 'bob')})
	for 'sales', 'celery.replies', 'celery.answers', 'celery.exchange.news';
drain('sales', group => 'done');
sql(q{SELECT queen.subscribe('sales', 'behind'); SELECT queen.pop('sales', 'behind', 2, 'ann', auto_ack => true)});
sql(q{SELECT queen.subscribe('sales', 'latest', 'latest'), queen.subscribe('sales', 'timed', clock_timestamp()::text)});
is(counts_after(0), '', 'a lag is no loss');
is(counts_after(2), '5 7', "only the groups that were behind lose messages, and not in Celery's logs");

sql(q{SELECT send('sales', '{8}')});
drain('sales', group => $_) for qw(done behind latest);
is(counts_after(2), '1 5 8', 'later losses are added');

is(sql('SELECT count(*) FROM queen.verify()'), 0, 'verify finds nothing');

check_log($node);
done_testing();
