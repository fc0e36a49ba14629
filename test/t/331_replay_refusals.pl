# The refusals of a replay that reaches into what retention has deleted, and of a retry behind newer events.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Replays;
use Test::More;

my $node = with_clock(sub { new_node('refusals', settings => clock_settings() . "queen.maintain_interval = 0\nqueen.partition_expiry = '1d'\n") });
use_database($node, 'postgres');

# ---- order ----

sub retry { return warnings_of("SELECT queen.retry_dead('$_[0]', before => 'infinity'${\($_[1] // '')})") }
sub follow_hint { sql($_[0] =~ /^HINT: .* replay: (.*) If their order/m ? $1 : die "no call in: $_[0]") }

sales('one');
my $said = retry('one');
like($said, qr/^ERROR:  retried events of queue "one" would arrive after newer ones\n.*\nHINT: .*queen.seek\('one', 'g', 1, partition => 'ann'\); .* out_of_order => true\.$/,
	'a retry behind a newer event is refused');
is(drain('one') . '|' . letters('one'), '|g:100', 'and has no effect');
is(retry('one', ', out_of_order => true') . drain('one', failing => 100), '100', 'unless the caller accepts that');
follow_hint(retry('one'));
is(drain('one'), '100 2', "the hint's call restores the order, even for the dead letter of a copy");

sql(q{SELECT send('many', '{1, 100, 2}', 'ann'); SELECT send('many', '{200, 3}', 'it''s')});
drain('many', group => $_, failing => '100, 200') for 'g', "o''h";
$said = retry('many');
follow_hint($said);
is(join(' ', sort split / /, drain('many', group => $_)), '1 100 2 200 3', "its hint replays all partitions of group $_") for 'g', "o''h";

sql(q{SELECT send('last', '{1, 100, 200}')});
drain('last', failing => '100, 200');
is(warnings_of(q{SELECT queen.retry_dead('last', before => 'infinity', max_rows => 1)}) . retry('last'), '', 'the newest events are retried in silence');
sql(q{SELECT send('waiting', '{100, 2}')});
drain('waiting', failing => 100, most => 1);
like(warnings_of(q{SELECT queen.retry_dead('waiting', before => 'infinity')}), qr/after newer ones/, 'a retry is refused, also behind an event that the group will get first');
sales('replayed');
sql(q{SELECT queen.seek('replayed', 'g', 0)});
is(retry('replayed'), '', 'a retry that a replay makes needless is accepted');

# ---- retention ----

sql(q{SELECT queen.create_queue('short', options => '{"retention": "1 h"}')});
sales('short');
is(warnings_of(q{SELECT queen.seek_to_time('short', 'g', '-infinity'); SELECT queen.seek_to_end('short', 'g')}), '', 'a complete replay is accepted');
is(sql(q{SELECT queen.deleted_until('short') IS NULL}), 't', 'and nothing counts as deleted');
my $last = sql(q{SELECT max(enqueued_at) FROM queen.peek('short', 'ann')});
advance_clock(7200);
sql(q{SELECT send('short', '{3}'); SELECT send('short', '{4}', 'bob')});
sql('CALL queen.maintain()');
is(sql(q{SELECT queen.deleted_until('short'), queen.deleted_until('short', 'ann'), queen.deleted_until('short', 'bob'), queen.deleted_until('short', 'nobody')}),
	"$last|$last||", 'deleted_until is the time of the newest deleted message');

sub incomplete { return qr/^$_[0]:  replay of queue "short" $_[1] incomplete\nDETAIL:  Retention has deleted messages that were pushed up to \Q$last\E\./ }
my @gaps = ("seek_to_time('short', 'g', '$last'", q{seek('short', 'g', 0}, q{seek('short', 'g', 2, 'ann'});
drain('short');
like(warnings_of("SELECT queen.$_)"), incomplete('ERROR', 'would be'), "$_) is refused") for @gaps;
is(drain('short'), '', 'and moves nothing');
like(warnings_of("SELECT queen.$_, allow_gap => true)") . drain('short'), qr/^(3|3 4|4 3)$/, "$_) can accept the gap") for @gaps;
like(warnings_of(q{SELECT queen.seek('short', 'g', 3)}), qr/^ERROR:  msg_offset 3 needs a partition/, 'an offset is not for all partitions');
like(warnings_of("SELECT queen.subscribe('short', 'timed', '$last')"), incomplete('WARNING', 'is'), 'a new group is told what it has missed');
is(warnings_of("SELECT queen.$_"), '', "$_ is accepted")
  for "seek_to_time('short', 'g', '$last'::timestamptz + '1 us')", q{seek('short', 'g', 3, 'ann')}, q{seek('short', 'g', 0, 'bob')},
  q{seek_to_end('short', 'g')}, q{subscribe('short', 'earliest')}, "subscribe('short', 'timed', '$last')";

drain('short');
is(letters('short'), 'g:100', 'a replay keeps the dead letters of events that the log has lost');
like(retry('short'), qr/HINT:  A replay cannot restore the order/, 'and their retry names no replay');

for (1 .. 2)
{
	advance_clock(2 * 86400);
	sql('CALL queen.maintain()');
}
is(sql(q{SELECT count(*) FROM queen.list_partitions('short')}), '0', 'the partitions expire');
like(warnings_of("SELECT queen.seek_to_time('short', 'g', '$last')"), qr/would be incomplete/, 'and a replay still misses their messages');
sql(q{SELECT queen.purge_queue('one'); SELECT send('one', '{1}')});
is(warnings_of(q{SELECT queen.seek('one', 'g', 0)}), '', 'offsets that begin late are no loss');

sql(q{SELECT queen.subscribe('behind', 'g'), queen.push('behind', '1', 'old')});
advance_clock(7200);
my $last_hour = q{SELECT queen.seek_to_time('behind', 'g', now() - interval '1 hour'};
like(warnings_of("$last_hour)"), qr/has not completed all messages before/, 'a replay does not skip an older backlog');
is(warnings_of("$last_hour, allow_gap => true)") . sql(q{SELECT sum(lag) FROM queen.lag('behind', 'g')}), '0', 'unless the call accepts that');
is(sql('SELECT count(*) FROM queen.verify()'), '0', 'verify finds nothing');

check_log($node);
done_testing();
