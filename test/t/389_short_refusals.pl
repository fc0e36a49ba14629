# No refusal prints more than a line of a value, or prints a value in order to cut it.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Queen;
use Test::More;

my $node = new_node('short_refusals', settings => "log_min_error_statement = panic\n");
sub sql { return $node->safe_psql('postgres', $_[0]); }

sql(<<'SQL');
SELECT queen.create_queue('work', 'work'), queen.subscribe('log', 'g');
CREATE TABLE t (id int PRIMARY KEY);
CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS '';

-- The numbers would print as more than the server can allocate, so printing them shows as that error.
CREATE TABLE large (json) AS VALUES (to_json(repeat('x', 5000))::text), ('[' || repeat('1e131071,', 9000) || '1]'), ('1e131071');

CREATE FUNCTION refusal(statement text, value text, OUT said text, OUT hint text) LANGUAGE plpgsql AS $$
DECLARE detail text;
BEGIN
	EXECUTE statement USING value;
	RAISE 'take back';
EXCEPTION WHEN OTHERS THEN
	GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
	said := concat_ws(' ', SQLERRM, detail, hint);
END $$;

-- Each argument of each function, with plain values for the others that it needs.
CREATE TABLE calls AS SELECT DISTINCT type, format('SELECT queen.%I(%s)', proname, (
	SELECT string_agg(format('%I => %s', proargnames_in[j], CASE WHEN j = i THEN '$1::' || type ELSE format('%L::%s', CASE
		WHEN proargnames_in[j] = 'queue' THEN queue
		WHEN proargnames_in[j] = 'cron' THEN '@daily'
		WHEN proargnames_in[j] = 'kind' THEN queue
		ELSE '{"text": "g", "jsonb": "{}", "json": "[]", "uuid": "01a2b3b2-8dba-76dd-bd69-2f08cb6526c2", "text[]": "{work}", "uuid[]": "{}",
			"regclass": "t", "regprocedure": "handle(jsonb)", "bigint": "0", "interval": "1 s", "bytea": ""}'::jsonb ->> proargtypes[j - 1]::regtype::text
		END, proargtypes[j - 1]::regtype) END), ', ')
	FROM generate_series(1, pronargs) j WHERE j = i OR j <= pronargs - pronargdefaults OR proargnames_in[j] = 'queue'
		OR (proname LIKE 'schedule%' AND proargnames_in[j] = 'delay') OR (proname = 'declare_cron' AND proargnames_in[j] = 'message'))) AS statement
FROM pg_proc, unnest('{work, log}'::text[]) queue, generate_series(1, pronargs) i, CAST(proargtypes[i - 1]::regtype AS text) type,
	coalesce(CASE WHEN proargmodes IS NULL THEN proargnames END, ARRAY(SELECT n FROM unnest(proargnames, proargmodes) a (n, mode) WHERE mode IN ('i', 'b', 'v'))) proargnames_in
WHERE pronamespace = 'queen'::regnamespace AND prokind = 'f' AND proargnames IS NOT NULL AND type IN ('text', 'jsonb', 'json');

-- Where a call takes an object or an array of them, the hint for an unknown field names the others.
CREATE TABLE shapes (shape) AS VALUES ('%2$s'), ('{"%s": %s}'), ('[{"%s": %s}]');
CREATE TABLE cases AS
	SELECT statement, repeat('x', 5000) AS value FROM calls WHERE type = 'text'
	UNION ALL SELECT statement, format(shape, repeat('x', 5000), json) FROM calls, shapes, large WHERE type <> 'text'
	UNION ALL SELECT statement, format(shape, field[1], json)
	FROM calls, shapes, large, refusal(statement, format(shape, 'unheard_of', 1)), regexp_matches(substring(hint FROM '(?: are|only \w+ is):? (.*)'), '[a-z_]+', 'g') field
	WHERE type <> 'text' AND shape <> '%2$s' AND said LIKE '%unheard_of%';
SQL

cmp_ok(sql(q{SELECT count(*) FROM cases}), '>', 1500, 'the cases reach the fields of options');
is(sql(q{SELECT DISTINCT substring(statement FROM 'queen.\w+'), left(said, 60) FROM cases, refusal(statement, value)
	WHERE said ~ 'x{255}xx|0{255}0{255}|out of memory|alloc|enlarge' AND said !~ 'x{255}x{1,245}\.\.\.' OR length(said) > 1500}), '', 'each refusal is short');

done_testing();
