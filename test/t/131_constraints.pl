# A constraint that a user adds to any of queen's tables fails the call with its own error. It is not taken for a row that
# exists already, which the call would try to find and insert for ever.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('constraints', settings => "queen.databases = 'none'\n");
my $n = 0;

# The SQLSTATEs of the statements that fail, with # as a new number.
sub failures
{
	my ($statements) = @_;

	$n++;
	my ($rc, $out, $err) = $node->psql('postgres', "\\set VERBOSITY sqlstate\n" . ($statements =~ s/#/$n/gr),
		on_error_stop => 0, timeout => $PostgreSQL::Test::Utils::timeout_default);
	return join ' ', $err =~ /ERROR:\s+(\w+)/g;
}

my $push = q{SELECT queen.push('log #', '0', dedup_key => 'k');};
my $pop = q{SELECT queen.pop('log #', auto_ack => true);};
my $enqueue = q{SELECT queen.create_queue('work #', 'work', '{"rate_limit": 9, "rate_interval": "1 h"}'); SELECT queen.enqueue('work #', '0', dedup_key => 'k');};
my $keep = q{SELECT queen.configure('work #', '{"keep_finished": "1 h"}');};
my %writes = (
	(map { $_ => $push } qw(queues log_partitions log_segments log_txns)),
	(map { $_ => $push . $pop } qw(log_groups log_consumers log_cursors)),
	(map { $_ => $enqueue } qw(messages job_keys queue_priority_shards queue_priority_state_shard)),
	finished_jobs => $enqueue . $keep . q{SELECT queen.complete(message_id, receipt) FROM queen.dequeue('work #', 1, '1 h');},
	job_attempts => $enqueue . $keep . q{SELECT queen.retry(message_id, receipt) FROM queen.dequeue('work #', 1, '1 h');},
	key_limits => $enqueue . q{SELECT queen.configure_key('work #', 'k', '{"max_in_flight_per_key": 1}');},
	handlers => q{SELECT queen.declare_handler('work #', 'jsonb_typeof(jsonb)');},
	log_starts => $push . q{SELECT queen.configure('log #', '{"retention": "1 ms"}'), pg_sleep(0.002); CALL queen.maintain();},
	log_dropped => $push . q{SELECT queen.drop_queue('log #');},
	log_retired_groups => $push . $pop . q{SELECT queen.unsubscribe('log #', 'default');},
	dead_letters => $push . q{SELECT queen.nack(lease, dead => true) FROM queen.pop('log #');},
	log_timers => q{SELECT queen.schedule('log', '#', '0', delay => '1 h');},
	log_timer_rules => q{SELECT queen.declare_cron('log', '#', '@yearly', '0');},
	recent_deliveries => $enqueue . q{SELECT queen.dequeue('work #');});

# The constraint admits one row more than there are.
foreach my $table (sort keys %writes)
{
	$node->safe_psql('postgres', qq{
		ALTER TABLE queen.$table ADD is_new boolean;
		ALTER TABLE queen.$table ALTER is_new SET DEFAULT true, ADD EXCLUDE (is_new WITH =)});
	like(failures($writes{$table}) . failures($writes{$table}), qr/^23P01/, "an exclusion constraint on $table");
	$node->safe_psql('postgres', "ALTER TABLE queen.$table DROP is_new");
}

# without a column of the user's, the table counts as unaltered
$node->safe_psql('postgres', q{ALTER TABLE queen.log_timers ADD EXCLUDE (queue WITH =) WHERE (queue = 'single')});
is(failures(q{SELECT queen.schedule('single', 'a', '#', delay => '1 h');} x 2), '', 'a timer does not conflict with the one that it replaces');
is(failures(q{SELECT queen.schedule('single', 'b', '0', delay => '1 h')}), '23P01', '… but with another');

SKIP:
{
	skip 'not available: ICU', 1
	  if failures(q{CREATE COLLATION no_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)});
	is( failures(q{
			CREATE UNIQUE INDEX ON queen.log_partitions (log_id, name COLLATE no_case);
			SELECT queen.push('cases', '0', 'a'); SELECT queen.push('cases', '0', 'A')}),
		'23505', 'a unique index on the columns of our own, with another collation');
}

is( failures(q{
		CREATE FUNCTION lower_name() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.name := lower(NEW.name); RETURN NEW; END $$;
		CREATE TRIGGER lower_name BEFORE INSERT ON queen.log_partitions FOR EACH ROW EXECUTE FUNCTION lower_name();
		SELECT queen.push('lower', '0', 'a'); SELECT queen.push('lower', '0', 'B')}),
	'55000', 'a trigger must not change the key by which the row is found');

$node->stop;
done_testing;
