# A replay gives each event once, at its first place, whatever copies the retries of dead letters have appended.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use Queen;
use Replays;
use Test::More;

my $node = with_clock(sub { new_node('replay', settings => clock_settings() . "queen.maintain_interval = 0\n") });
use_database($node, 'postgres');

sub retry { return sql("SELECT queen.retry_dead('$_[0]', before => 'infinity', out_of_order => true)") }
sub seek_to { sql("SELECT queen.seek('$_[0]', 'g', $_[1], 'ann')") }

sub batches
{
	my ($queue, $group) = @_;

	sql("SELECT queen.subscribe('$queue', '$group')");
	return join(' ', grep { $_ ne '' } map { sql("SELECT string_agg(message::text, ' ') FROM queen.pop('$queue', '$group', 100, auto_ack => true)") } 1 .. 4);
}

sub copy
{
	my ($from, $to, $arguments) = @_;

	sql("SELECT queen.import_queue('$to', (SELECT string_agg(l, chr(10)) FROM queen.export_queue('$from') l)" . ($arguments // '') . ')');
}

# ---- copies ----

sales('a');
retry('a');
is(drain('a'), '100', 'a retried dead letter is delivered');
sql(q{SELECT send('a', '{3}'); SELECT queen.seek_to_time('a', 'g', '-infinity')});
is(drain('a'), '1 100 2 3', 'a replay leaves out its copy');
sql(q{SELECT queen.seek('a', 'g', 0, 'ann')});
is(batches('a', 'g'), '1 100 2 3', 'so does one of a single partition, in batches');
seek_to('a', 2);
is(drain('a'), '2 100 3', 'a copy is delivered if its original precedes the replay');
sql(q{SELECT queen.unsubscribe('a', 'g')});
is(drain('a'), '1 100 2 3', 'a group that is created again gets each event once');

seek_to('a', 0);
is(drain('a', failing => 100, most => 2), '1 100', 'an event dies again in a replay');
retry('a');
is(drain('a'), '2 3 100', 'the copy of that death is delivered, and the older one is not');

seek_to('a', 0);
drain('a', most => 2);
seek_to('a', 2);
is(drain('a'), '2 3', 'a seek to the present position continues the replay');
seek_to('a', 0);
seek_to('a', 3);
like(drain('a'), qr/^100 3/, 'a replay that was taken back loses no copy');
seek_to('a', 0);
drain('a', most => 1);
seek_to('a', 3);
like(drain('a'), qr/^100 3/, 'nor does one that had begun');

sales('twice');
retry('twice');
drain('twice', failing => 100);
retry('twice');
seek_to('twice', 0);
is(drain('twice'), '1 100 2', 'a copy of a copy is left out, although it was never delivered');
is(sql(q{SELECT lag FROM queen.list_groups('twice')}), '0', 'and does not count as lag afterwards');
seek_to('twice', 2);
is(drain('twice'), '2 100', 'the first copy stands in for an original that precedes the replay');

sql(q{SELECT queen.subscribe('all', 'h'); SELECT send('all', '{1, 100, 2}')});
drain('all', failing => 100);
drain('all', group => 'h');
sql(q{BEGIN; SELECT send('all', '{3}'); SELECT queen.retry_dead('all', before => 'infinity', to_group_only => false, out_of_order => true); SELECT send('all', '{4}'); COMMIT});
is(drain('all', group => 'h'), '3 100 4', 'a copy for all groups reaches those that had the original');
is(batches('all', 'new'), '1 100 2 3 4', 'a new group passes it over, in the middle of a segment');
seek_to('all', 0);
is(drain('all'), '1 100 2 3 4', 'and so does a replay');
sql(q{SELECT queen.push('all', '5', partition => 'ann', headers => headers) FROM queen.peek('all', 'ann', 4, 1)});
is(drain('all', group => 'newer'), '1 100 2 3 4 5', 'a message with forwarded headers is no copy');

sales('skip');
retry('skip');
sql(q{SELECT send('skip', '{3}')});
seek_to('skip', 0);
drain('skip', most => 3);
is(sql(q{SELECT queen.skip('skip', 'g', 'ann')}), '4', 'skip buries the next event, not the copy before it');

sql(q{SELECT send('skip', '{5, 6, 7}')});
seek_to('skip', 0);
drain('skip', most => 3);
is(sql(q{SELECT lease AS l FROM queen.pop('skip', 'g', 100) LIMIT 1 \gset
	SELECT queen.ack(:'l', 5), queen.nack(:'l', dead => true)}) . ' ' . letters('skip'), '2|dead g:6', 'a lease that follows a copy counts only its own messages');

sales('together');
sql(q{BEGIN; SELECT queen.retry_dead('together', before => 'infinity', out_of_order => true); SELECT queen.seek('together', 'g', 0); COMMIT});
is(drain('together'), '1 100 2', 'a retry and a seek may share a transaction');

sales('race');
my ($first, $second) = (background($node), background($node));
$first->query_safe(q{BEGIN; SELECT queen.retry_dead('race', before => 'infinity', out_of_order => true)});
$second->query_until(qr/begun/, qq{\\echo begun\nSELECT queen.seek('race', 'g', 0);\n});
ok($node->poll_query_until('postgres', q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)}),
	'a seek waits for a retry that has not committed');
$first->query_safe('COMMIT');
$second->query_safe('SELECT');
is(drain('race'), '1 100 2', 'and then leaves out its copy');
$_->quit for $first, $second;

# ---- dead letters ----

sales('dead');
drain('dead', group => 'h', failing => 100);
seek_to('dead', 0);
sql(q{SELECT queen.seek_to_end('dead', 'g')});
is(letters('dead'), 'g:100 h:100', 'a seek alone deletes no dead letter');
seek_to('dead', 0);
sql(q{BEGIN; SELECT queen.pop('dead', 'g', 100); ROLLBACK});
is(letters('dead'), 'g:100 h:100', 'nor does a delivery that rolls back');
seek_to('dead', 0);
batches('dead', 'g');
is(letters('dead'), 'h:100', "a replay ends its group's dead letters as it delivers their events");
sql(q{SELECT queen.unsubscribe('dead', 'h')});
drain('dead', group => 'h', failing => 100);
is(letters('dead'), 'h:100', 'an event that dies again has one dead letter');

sales('ahead');
seek_to('ahead', 0);
is(retry('ahead'), 1, 'a dead letter is retried before the replay has reached it');
is(drain('ahead'), '1 100 2', 'and is delivered once, in order');

# ---- retention ----

sub expire_first_half
{
	my ($queue, $before) = @_;

	sql("SELECT queen.create_queue('$queue', options => '{\"retention\": \"1 h\"}')");
	sales($queue);
	advance_clock(2400);
	retry($queue);
	seek_to($queue, 0);
	drain($queue, most => $before);
	advance_clock(2400);
	sql('CALL queen.maintain()');
	return drain($queue);
}

is(expire_first_half('gone', 1), '100', 'a copy is delivered if retention takes the original before the replay gets there');
is(expire_first_half('passed', 3), '', 'but not if it does so afterwards');

# ---- export and import ----

seek_to('twice', 0);
drain('twice', most => 2);
copy('twice', 'imported');
is(drain('imported'), '2', 'a replay continues in an imported queue');
seek_to('imported', 0);
is(drain('imported'), '1 100 2', 'and can be repeated there');
sales('lettered');
seek_to('lettered', 0);
unlike(sql(q{SELECT queen.export_queue('lettered')}), qr/replay_/, 'without copies, an export has no field that older versions refuse');
copy('lettered', 'lettered2');
is(drain('lettered2') . '|' . letters('lettered2'), '1 100 2|', 'and its replay still ends dead letters');
sql(q{SELECT send('existing', '{7, 8}')});
copy('twice', 'existing', ', append => true');
is(drain('existing'), '7 8 1 100 2', 'an import into an existing partition has each event once');

is(sql('SELECT count(*) FROM queen.verify()'), '0', 'verify finds nothing');

check_log($node);
done_testing();
