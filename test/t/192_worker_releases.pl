# Cron rules through a rolling deployment, a restart of the server, and a rollback.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use AppWorkers;
use Clock;
use Queen;
use Test::More;

my $node = with_clock(sub { workers_node('worker_releases') });

# as with a codec that encrypts, each worker has other messages
my $nonce = 0;
sub release { return { sources => [ { queue => 'jobs' } ], cron => { prefix => 'app:', rules => [ map { { queue => 'jobs', name => "app:$_", cron => '@yearly',
	message => { queen_codec => 'aes', json => 'n' . $nonce++ } } } @_ ] } }; }
sub rules { return sql(q{SELECT string_agg(substr(timer_key, 5), ' ' ORDER BY timer_key) FROM queen.list_cron_rules('jobs')}); }

stop_clock('wall');
my ($old_release, $new_release) = (release(qw(both old)), release(qw(both new)));
my $old = new_worker($old_release);
my $new = new_worker($new_release);

is(rules(), 'both new', 'a new release replaces the rules');
declare($old, $old_release, { repeat => \1 });
is(rules(), 'both new', 'the old one does not undo that');
report($old, [], { state => 'stopped' });
$old = new_worker(release(qw(both old)));
is(rules(), 'both new', 'nor if it is restarted');

with_clock(sub { $node->restart });
declare($old, $old_release, { repeat => \1, uptime => 200 });
is(rules(), 'both new', 'nor if it is the first to be back after a restart of the server');
declare($new, $new_release, { repeat => \1, uptime => 100 });
advance_clock(20, 'wall');
declare($old, $old_release, { repeat => \1, uptime => 220 });
is(rules(), 'both new', 'nor later');

report($new, [], { state => 'stopped' });
advance_clock(10, 'wall');
ok(report($old, [])->{declare}, 'it is asked to try again');
declare($old, $old_release, { repeat => \1, uptime => 230 });
is(rules(), 'both old', 'so a rollback restores its rules');
resume_clock('wall');
check_log($node);

done_testing();
