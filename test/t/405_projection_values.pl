# Each value of each built-in type reaches a copy unchanged, whatever the settings of the writer, the keeper and the handler.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util qw(shuffle);
use PostgreSQL::Test::Utils;
use Projection;
use Queen;
use Test::More;

my %locales = (
	en_US => { DateStyle => 'SQL, MDY', IntervalStyle => 'postgres_verbose', TimeZone => 'America/St_Johns', bytea_output => 'escape' },
	de_DE => { DateStyle => 'German, DMY', IntervalStyle => 'sql_standard', TimeZone => 'Europe/Berlin', extra_float_digits => -15 },
	ja_JP => { DateStyle => 'Postgres, YMD', IntervalStyle => 'iso_8601', TimeZone => 'Asia/Tokyo', array_nulls => 'off', xmloption => 'document' });
my @locales = sort keys %locales;

plan skip_all => 'not available: the sources of locales' unless -e '/usr/share/i18n/locales/ja_JP';
$ENV{LOCPATH} = PostgreSQL::Test::Utils::tempdir;
foreach my $locale (@locales)
{
	system_or_bail('localedef', '-i', $locale, '-f', 'UTF-8', "$ENV{LOCPATH}/$locale.UTF-8");
	$locales{$locale}{lc_monetary} = "$locale.UTF-8";
}

sub settings_of
{
	my ($locale, $format) = @_;

	return join '', map { sprintf($format, $_, $locales{$locale}{$_}) } sort keys %{ $locales{$locale} };
}

# ---- the values ----

my @texts = ('', ' ', 'null', 'NULL', '{}', '"', '\\', '\u0000', "a\tb\nc\x01", '{"a": 1}', '1.0', "\xc3\xa9\xf0\x9f\x98\x80");
my @floats = qw(0 -0 NaN Infinity -Infinity 0.1 1e15);
my @json = ('null', '"null"', '[]', '[null]', '[[1], [2, 3]]', '[[1, 2], [3, 4]]', '{}', '{"a": null}', '""', '"a\\"b"', 'true', '1.10', '1e400');
my @times = ('infinity', '-infinity', '4713-01-01 00:00 BC', '0001-12-31 23:59:59.999999 BC', '1880-02-03 04:05', '2026-10-25 00:30', '294276-12-30');
my @money = qw(0 0.01 -0.01 12.34 1234567.89 92233720368547758.07 -92233720368547758.08);
my %ranges = (
	int4 => [ '[-2147483648,2147483647)', '(,5]' ],
	int8 => [ '[-9223372036854775808,9007199254740993)', '[1,)' ],
	num => [ '[1.10,2.200]', '(-Infinity,NaN)' ],
	date => [ '[0044-03-15 BC,2026-02-03)', '[-infinity,infinity]' ],
	ts => [ '[0044-03-15 12:00 BC,2026-02-03 04:05:06.7)', '[-infinity,infinity]' ],
	tstz => [ '[0044-03-15 12:00+01 BC,2026-02-03 04:05:06.7+09)', '[-infinity,)' ]);

my %values = (
	aclitem => ['shop=r*w/shop'],
	bit => [qw(0 1)],
	bool => [qw(t f)],
	box => [ '(1,1),(-0,0.1)', '(Infinity,NaN),(0.30000000000000004,0)' ],
	bpchar => [ @texts, 'a  ' ],
	bytea => [ '', '\x00ff5c22' ],
	char => [ '', 'a', '\\', '"', '\377' ],
	cid => [qw(0 4294967295)],
	cidr => [qw(10.0.0.0/8 ::/0)],
	circle => [ '<(-0,0.30000000000000004),Infinity>' ],
	date => [ @times, '5874897-12-31' ],
	float4 => [ @floats, qw(1e-45 3.4028235e38 16777216) ],
	float8 => [ @floats, qw(5e-324 1.7976931348623157e308 0.30000000000000004) ],
	inet => [qw(10.1.2.3 10.1.2.3/8 ::ffff:1.2.3.4)],
	int2 => [qw(-32768 32767)],
	int2vector => [ '', '1', '1 -2 3' ],
	int4 => [qw(-2147483648 2147483647)],
	int8 => [qw(-9223372036854775808 9007199254740993)],
	interval => [ '0', '24:00', '1 day', '-1 day +02:00', '-1 day -02:00', '-1 year +2 days -00:00:00.000001', '-1 mon 3 days 04:00', '178000000 years' ],
	json => [ @json, ' { "b" : 1,  "a":2, "a":3 } ', ' null', '"\u0000"', '{"\u0000": "\ud800"}', '"\u00e9\/"', '-0', '1E+2', '1e999999' ],
	jsonb => \@json,
	jsonpath => [ '$', 'strict $."a b"[*] ? (@ > 1.10 && @ like_regex "\\\\d")' ],
	line => ['{0.30000000000000004,-1,-0}'],
	lseg => ['[(-0,NaN),(0.30000000000000004,Infinity)]'],
	macaddr => ['08:00:2b:01:02:03'],
	macaddr8 => ['08:00:2b:01:02:03:04:05'],
	money => \@money,
	name => \@texts,
	numeric => [qw(0 0.000 1.10 NaN Infinity -Infinity 1e5000 -1e-5000 12345678901234567890.123456789012345678900)],
	oid => [qw(0 4294967295)],
	oid8 => [qw(0 18446744073709551615)],
	oidvector => [ '', '1 4294967295' ],
	path => [ '[(0,-0),(1,0.30000000000000004)]', '((0,0),(1,1))' ],
	pg_lsn => [qw(0/0 FFFFFFFF/FFFFFFFF)],
	pg_snapshot => [ '1:1:', '10:20:10,14' ],
	point => [ '(-0,NaN)', '(0.30000000000000004,-Infinity)' ],
	polygon => ['((0,-0),(1,0.30000000000000004),(2,0))'],
	refcursor => \@texts,
	regclass => [qw(- pg_class writes 4294967295)],
	regcollation => [qw(- "C")],
	regconfig => [qw(- english)],
	regdatabase => [qw(- postgres)],
	regdictionary => [qw(- simple)],
	regnamespace => [qw(- public)],
	regoper => [qw(0 ||/)],
	regoperator => [ '0', '+(int,int)' ],
	regproc => [qw(- now)],
	regprocedure => [ '-', 'abs(int)' ],
	regrole => [qw(- shop)],
	regtype => [qw(- int[] mood)],
	text => \@texts,
	tid => [ '(0,0)', '(4294967295,65535)' ],
	time => [qw(00:00 24:00 23:59:59.999999)],
	timestamp => \@times,
	timestamptz => \@times,
	timetz => [qw(24:00-15:59 00:00:00.000001+05:45:30)],
	tsquery => [ '', q{!'a b':*A & (c <2> d | 'it''s')} ],
	tsvector => [ '', q{'a b':1A,2 'it''s' '\\\\'} ],
	txid_snapshot => ['10:20:10,14'],
	uuid => ['a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'],
	varbit => [ '', '0010' ],
	varchar => \@texts,
	xid => [qw(0 4294967295)],
	xid8 => [qw(0 18446744073709551615)],
	xml => [ '', 'text <a/><b/>', qq{<a  b='"'>&amp;\n</a>}, '<!DOCTYPE a><a/>' ],
	(map { ("${_}range" => [ 'empty', '(,)', @{ $ranges{$_} } ], "${_}multirange" => [ '{}', map { "{$_}" } @{ $ranges{$_} } ]) } keys %ranges),

	# These types have no input, so users can store only NULL.
	(map { $_ => [] } qw(gtsvector pg_brin_bloom_summary pg_brin_minmax_multi_summary pg_dependencies pg_mcv_list pg_ndistinct pg_node_tree)),

	mood => [ '', 'null', 'so, "so"' ],
	document => \@json,
	price => \@money,
	numbers => [ '{}', '[0:1]={-0,NULL}', '{{1},{2}}' ],
	prices => [ 'empty', '[0.01,1234.56)' ],
	simple => [ '(,)', '(1,"")', '(,null)' ],
	parts => [ '(,,,,,,,)', '(null,null,-0,12.34,"[2:2]={1}","0044-03-15 12:00+00 BC","-1 day +02:00","(,)")', '(" [ 1 ]","[null]",NaN,,{},infinity,,"(1,a)")' ]);

my $node = projection_node(q{
	CREATE ROLE shop LOGIN;
	GRANT CREATE ON SCHEMA public TO shop;
	SELECT queen.grant_admin('shop', queue => 'samples'), queen.grant_handlers('shop')});

$values{xml} = [] if error_of(q{SELECT '<a/>'::xml}) =~ /unsupported XML feature/;
sql(q{
	CREATE TYPE mood AS ENUM ('', 'null', 'so, "so"');
	CREATE DOMAIN document AS jsonb;
	CREATE DOMAIN price AS money;
	CREATE DOMAIN numbers AS float8[];
	CREATE TYPE prices AS RANGE (subtype = money);
	CREATE TYPE simple AS (a int, b text);
	CREATE TYPE parts AS (a json, b jsonb, c float8, d money, e int[], f timestamptz, g interval, h simple)});

# A new built-in type fails the test until it has values.
my @types = map { [ split /\|/ ] } split /\n/, sql(q{
	SELECT typname, format_type(oid, -1), typarray <> 0, typdelim FROM pg_type t
	WHERE (typnamespace = 'pg_catalog'::regnamespace AND typtype IN ('b', 'r', 'm') AND NOT EXISTS (SELECT FROM pg_type WHERE typarray = t.oid))
		OR typname IN ('mood', 'document', 'price', 'numbers', 'prices', 'simple', 'parts')
	ORDER BY 1});
is(join(' ', grep { !$values{$_} } map { $_->[0] } @types), '', 'each of ' . @types . ' types has values');

# Each shape of an array meets each of its type's values, in the row whose number selects both.
my @shapes = ('{A}', '{A,NULL,B}', '{{A,B},{NULL,A}}', '[-2:-1]={A,B}', '[0:0][5:6]={{A,B}}');
my $rows = 2 + @shapes * @{ $values{json} };

sub array_of
{
	my ($values, $delimiter, $row) = @_;
	my $first = int($row / @shapes);

	return $row % 3 ? undef : $row % 2 ? '{}' : '{NULL}' if $first >= @$values;

	my %elements = (A => $values->[$first], B => pick(@$values));

	return $shapes[ $row % @shapes ] =~ s/,/$delimiter/gr =~ s/([AB])/'"' . $elements{$1} =~ s{(["\\])}{\\$1}gr . '"'/ger;
}

my (@columns, @definitions, @pool);
foreach my $type (@types)
{
	my ($name, $declaration, $has_array, $delimiter) = @$type;
	my $values = $values{$name} // [];

	push @columns, "one_$name";
	push @definitions, "one_$name $declaration";
	push @{ $pool[$_] }, $values->[ $_ % (@$values + 1) ] foreach 0 .. $rows - 1;
	next if $has_array eq 'f';
	push @columns, "many_$name";
	push @definitions, "many_$name $declaration\[]";
	push @{ $pool[$_] }, array_of($values, $delimiter, $_) foreach 0 .. $rows - 1;
}

my $columns = join ', ', @columns;
sql('SET client_min_messages = warning; SET client_encoding = UTF8; SET lc_monetary = "C"; SET TimeZone = UTC;'
	. 'CREATE TABLE pool (id int PRIMARY KEY, ' . join(', ', @definitions) . ');'
	. join('', map { "INSERT INTO pool VALUES ($_, " . join(', ', map { defined ? "\$v\$$_\$v\$" : 'NULL' } @{ $pool[$_] }) . ');' } 0 .. $rows - 1));

# ---- a copy for each locale ----

sub handler
{
	my ($locale, $row) = @_;

	return qq{
		CREATE OR REPLACE FUNCTION project_$locale(events jsonb[]) RETURNS void LANGUAGE plpgsql @{[ settings_of($locale, "SET %s = '%s' ") ]} AS \$\$
		DECLARE event jsonb;
		BEGIN
			FOREACH event IN ARRAY events LOOP
				DELETE FROM copy_$locale WHERE event ->> 'op' = 'e' OR id = coalesce(event #>> '{after,id}', event #>> '{before,id}')::int;
				INSERT INTO copy_$locale SELECT * FROM $row WHERE event ->> 'op' IN ('c', 'u', 'r');
			END LOOP;
		END \$\$;};
}

sql(q{CREATE TABLE samples (LIKE pool INCLUDING ALL); SELECT queen.declare_capture('samples', 'samples', '{"partitions": 4}')});
sql("CREATE TABLE copy_$_ (LIKE pool INCLUDING ALL);" . handler($_, "queen.event_row(NULL::copy_$_, event)")
	. "SELECT queen.declare_handler('samples', 'project_$_(jsonb[])', '$_')") foreach @locales;

# The columns that differ as text, each with an example, or the error at which a handler is stuck.
sub differences
{
	my $pairs = join ', ', map { "('$_', format('%L', s.$_), format('%L', c.$_))" } 'id', @columns;
	my $error;

	wait_until(sub {
		$error = sql(q{SELECT min(consumer_group || ': ' || error) FROM queen.list_blocked('samples')});
		return $error || sql(q{SELECT count(problem) = 0 FROM queen.list_captures()}) eq 't'
		  && sql("SELECT sum(lag) FROM unnest('{@{[ join ',', @locales ]}}'::text[]) g, queen.lag('samples', g)") eq '0';
	}, 'the handlers');
	return $error || sql(join ';', map { qq{
		SELECT DISTINCT ON (name) '$_', name, left(stored, 200), left(copied, 200)
		FROM samples s FULL JOIN copy_$_ c USING (id), LATERAL (VALUES $pairs) v (name, stored, copied)
		WHERE stored <> copied} } @_ ? @_ : @locales);
}

# ---- the run ----

# In each round another locale is the server's, and thus the keeper's, and another is the writer's.
my @order = shuffle(@locales);
foreach my $round (0 .. $#order)
{
	my ($server, $writer) = @order[ $round, $round - 1 ];
	my $shift = 1 + int(rand($rows - 1));

	$node->safe_psql('postgres', 'ALTER DATABASE postgres RESET ALL;' . settings_of($server, "ALTER DATABASE postgres SET %s = '%s';")
		. 'ALTER ROLE shop SET extra_float_digits = 1; ALTER ROLE shop SET array_nulls = on');
	$node->restart;

	sql(settings_of($writer, "SET %s = '%s';") . qq{
		UPDATE samples s SET ($columns) = (SELECT $columns FROM pool WHERE id = (s.id + $shift) % $rows);
		DELETE FROM samples WHERE id % 7 = $round;
		INSERT INTO samples TABLE pool ON CONFLICT DO NOTHING});
	is(differences(), '', "all copies have the values of a writer in $writer");

	sql("SELECT queen.rebuild('samples', '$_')") foreach @locales;
	is(differences(), '', "and those that a keeper in $server has sent");
}
check_log($node);

# ---- controls ----

my %slips = (one_float8 => [qw(-0 0)], one_jsonb => [ 'null', undef ], many_int4 => [ '[0:0]={1}', '{1}' ], one_json => [ '[ 1]', '[1]' ], one_money => [qw(1 2)]);

sql('UPDATE samples SET ' . join(', ', map { "$_ = '$slips{$_}[0]'" } keys %slips) . ' WHERE id = 1');
is(differences(), '', 'an update of a few columns arrives');
sql('UPDATE copy_de_DE SET ' . join(', ', map { "$_ = " . (defined $slips{$_}[1] ? "'$slips{$_}[1]'" : 'NULL') } keys %slips) . ' WHERE id = 1');
is(join(' ', differences() =~ /^de_DE\|(\w+)/mg), join(' ', sort keys %slips), 'the comparison notices the smallest differences');

sql(handler('en_US', "jsonb_populate_record(NULL::copy_en_US, event -> 'after')") . q{SELECT queen.rebuild('samples', 'en_US')});
isnt(differences('en_US'), '', 'and a handler that does without event_row');

done_testing();
