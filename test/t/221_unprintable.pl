# JSON that is small as jsonb, but cannot be printed or read back.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('unprintable', settings => "max_stack_depth = 6MB\n");

sub sql { return $node->safe_psql('postgres', $_[0]); }
sub error_of { return ($node->psql('postgres', "\\set VERBOSITY verbose\n$_[0]"))[2]; }
sub repeated { return qq{('{"a": [' || repeat('$_[0], ', $_[1]) || '1]}')::jsonb}; }
sub nested { return "(repeat('[', $_[0]) || repeat(']', $_[0]))::jsonb"; }

my $huge = repeated('1e131071', 8300);
my $too_large = qr/54000: .*as text is too large/;

sql(q{SELECT queen.create_queue('jobs', 'work', '{"keep_finished": "1 day", "retry_delay": 0}')});
my $id = sql(q{SELECT queen.enqueue('jobs', '1')});

like(error_of('SELECT queen.' . s/HUGE/$huge/r), $too_large, "refused: $_") foreach split /\n/, <<'END';
push('log', HUGE)
push('log', '1', headers => HUGE)
push('log', HUGE, delay => '1 h')
push_bytes('log', '', headers => HUGE)
push_batch('log', jsonb_build_array(1, HUGE))
push_many('log', ARRAY['[' || repeat('1e131071,', 8300) || '1]'])
push_many('log', '{1}', headers => ARRAY['{"a": [' || repeat('1e131071,', 8300) || '1]}'])
enqueue('jobs', HUGE)
enqueue('jobs', '1', headers => HUGE)
enqueue_batch('jobs', jsonb_build_array(HUGE))
enqueue_many('jobs', jsonb_build_array(jsonb_build_object('message', HUGE)))
enqueue_array('jobs', ARRAY['[' || repeat('1e131071,', 8300) || '1]'])
schedule('log', 'k', HUGE, delay => '1 h')
declare_cron('log', 'k', '@daily', HUGE)
run_job('jobs', message_id, message => HUGE) FROM queen.messages
complete(message_id, receipt, HUGE) FROM queen.dequeue('jobs')
import_queue('copy', replace(line, '"message":1', '"message":[' || repeat('1e131071,', 8300) || '1]'), new_ids => true) FROM queen.export_queue('jobs') line
END

like(error_of("SELECT queen.push('log', @{[ repeated('1e-16383', 50000) ]})"), $too_large, 'fractions count');
my $half = repeated('1e131071', 3000);
like(error_of("SELECT queen.push('log', $half, headers => $half)"), $too_large, 'a message and its headers count together');
my $beside = sub { error_of("BEGIN; SELECT queen.push('log', to_jsonb(repeat($_[0], 4000000)), headers => @{[ repeated('1e131071', 5000) ]})") };
like($beside->('chr(1)'), $too_large, 'escapes count');
is($beside->("'x'"), '', 'other characters count once');
like(error_of("SELECT queen.push('log', @{[ nested(10001) ]})"), qr/54000: .*nested too deeply/, 'nesting has a limit');
is(error_of("SELECT queen.push('deep', @{[ nested(10000) ]})"), '', 'which can be reached');

# ---- what an older version has stored ----

sql("UPDATE queen.messages SET message = $huge");
like(error_of("SELECT FROM queen.$_"), qr/54000: message $id is too large to be printed/, "$_ names a stored job")
	foreach "dequeue_many('jobs')", "export_queue('jobs')";
is(sql('SELECT item, object FROM queen.verify()'), "message|message $id in messages", 'so does verify');

sql(q{SELECT queen.push('log', '1')});
my $position = sql(q{SELECT resume_after FROM queen.follow('log', after => 'now')});
sql("SELECT queen.nack(lease, dead => true) FROM queen.pop('log');
	UPDATE queen.dead_letters SET message = $huge; SELECT queen.retry_dead('log', before => 'infinity')");
my $log_id = sql(q{SELECT message_id FROM queen.peek('log') WHERE msg_offset = 1});
like(error_of("SELECT FROM queen.$_"), qr/54000: message $log_id is too large to be printed/, "$_ names a stored message")
	foreach "pop_many('log')", "export_queue('log')", "follow('log', after => '$position')";
like(sql(q{SELECT problem FROM queen.verify() WHERE item = 'segment'}), qr/$log_id/, 'so does verify');

sql("CALL queen.erase('jobs', message_ids => '{$id}'); CALL queen.erase('log', message_ids => '{$log_id}')");
is(sql('SELECT * FROM queen.verify()'), '', 'erase removes both');

check_log($node);
done_testing();
