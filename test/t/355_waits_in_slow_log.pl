# A statement is not logged as slow for the time that it has waited for messages.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('slow_log', preload => 'queen, auto_explain');

# The limit is far above what the work takes.
sub logged
{
	my ($statement, $settings) = @_;
	my $from = -s $node->logfile;

	$node->safe_psql('postgres', 'SET log_min_duration_statement = 1500; SET auto_explain.log_min_duration = 1500;' . ($settings // '') . $statement);
	return join(' ', slurp_file($node->logfile, $from) =~ /duration: \d{4,}\.\d+ ms +(statement|plan)(?!: SET)/g);
}

$node->safe_psql('postgres', q{SELECT queen.create_queue('jobs', 'work'), queen.subscribe('events', 'g')});
my $job = $node->safe_psql('postgres', q{SELECT queen.enqueue('other', '1')});

is(logged($_), '', "$_ is not logged")
  foreach q{CALL queen.wait('events', 'g', '1.6s')}, q{CALL queen.wait_any('{jobs}', timeout => '1.6s')},
  q{SELECT FROM queen.dequeue('jobs', wait => '1.6s')}, "CALL queen.wait_job('other', '$job', '1.6s')";
is(logged(q{SELECT count(*), pg_sleep(1.6) FROM queen.dequeue('jobs', wait => '0.1s')}), 'plan statement', 'a statement that is slow besides its wait is');
is(logged(q{CALL queen.wait('jobs', timeout => '1s'); SELECT pg_sleep(1.6)}), 'plan statement', '... as is the next one');
is(logged(q{CALL queen.wait('jobs', timeout => '1.6s')}, 'SET log_min_duration_statement = 0;'), 'statement', '... and each, if all are to be');
is(logged(q{CALL queen.wait('jobs', timeout => '1.6s')}, 'SET log_min_duration_sample = 0; SET log_statement_sample_rate = 0;'), '', 'a sample of none has no wait');

my $from = -s $node->logfile;

append_to_file($node->basedir . '/script', "BEGIN;\nSELECT FROM queen.dequeue('jobs', wait => '1.6s');\nSELECT pg_sleep(1.6);\nCOMMIT;\n");
local $ENV{PGOPTIONS} = '-c auto_explain.log_min_duration=1500';
system_or_bail('pgbench', '-nt1', '-Mextended', '-f', $node->basedir . '/script', $node->connstr('postgres'));
is(join(' ', slurp_file($node->logfile, $from) =~ /Query Text: SELECT (\w+)/g), 'pg_sleep', 'so it is with the extended protocol in a transaction');

$node->stop;
check_log($node);
done_testing;
