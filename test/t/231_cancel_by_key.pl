# cancel_jobs reads the deliveries of a key once for each priority that has any, since finished ones may be many.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('cancel_by_key');

# An open transaction keeps its finished jobs in the indexes, as an old snapshot does.
my ($cancelled, $entries, $of_all_priorities) = split /\n/, $node->safe_psql('postgres', <<'SQL');
BEGIN;
SELECT count(queen.enqueue('q', '1', key => 'k')) FROM generate_series(1, 501) \gset
SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('q', 500, '1 h') \gset
SELECT queen.cancel_jobs('q', key => 'k');
SELECT pg_stat_get_xact_tuples_returned('queen.messages_key_in_flight_idx'::regclass);
SELECT count(queen.enqueue('q', to_jsonb(delay), priority, key => 'k')) FROM unnest('{high, medium, low}'::text[]) priority, unnest('{0, 3600}'::int[]) delay \gset
SELECT count(queen.retry(message_id, receipt, message::text::interval)) FROM queen.dequeue('q', 6) \gset
SELECT queen.cancel_jobs('q', key => 'k');
COMMIT;
SQL
is($cancelled, 1, 'the waiting job is cancelled');
cmp_ok($entries, '<=', 500, 'and each finished one is passed once');
is($of_all_priorities, 6, 'due and later retries of all priorities are found');

done_testing();
