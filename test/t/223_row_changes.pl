# With the trigger that the manual recommends, a row's last message equals the row.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('row_changes');
my ($recipe) = slurp_file("$FindBin::RealBin/../../docs/reference/log-queues.md") =~ /^(CREATE TABLE customers.*?)^```/ms;

sub last_messages_after
{
	return $node->safe_psql('postgres', qq{$_[0];
		SELECT DISTINCT ON (partition) partition, message ->> 'name' FROM queen.list_messages('customers') ORDER BY partition, msg_offset DESC});
}

# triggers fire in the order of their names, so this one comes first
$node->safe_psql('postgres', $recipe . q{
	CREATE FUNCTION capitalize() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE customers SET name = initcap(name) WHERE id = NEW.id; RETURN NULL; END';
	CREATE TRIGGER capitalize AFTER INSERT ON customers FOR EACH ROW EXECUTE FUNCTION capitalize()});

is(last_messages_after(q{INSERT INTO customers VALUES (1, 'ada')}), '1|Ada', 'another trigger changes the row');
is(last_messages_after('UPDATE customers SET id = 2'), "1|\n2|Ada", 'its key changes');
is(last_messages_after('DELETE FROM customers'), "1|\n2|", 'it is deleted');

done_testing();
