-- Connection strings, in libpq's format of keywords and values.

CREATE FUNCTION queen_proxy.keyword_pattern() RETURNS text IMMUTABLE RETURN '(\w+)\s*=\s*(?:''((?:[^''\\]|\\.)*)''|(?![''\s])((?:[^\s\\]|\\.)*))';

CREATE FUNCTION queen_proxy.each_keyword(connection text, OUT keyword text, OUT value text)
RETURNS SETOF record LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT m[1], regexp_replace(coalesce(m[2], m[3]), '\\(.)', '\1', 'g') FROM regexp_matches(connection, queen_proxy.keyword_pattern(), 'g') m
$$;

-- Of two values for one keyword, the later wins.
CREATE FUNCTION queen_proxy.keywords(connection text) RETURNS jsonb IMMUTABLE
RETURN (SELECT jsonb_object_agg(keyword, value) FROM queen_proxy.each_keyword(connection));

CREATE FUNCTION queen_proxy.connection_string(keywords jsonb) RETURNS text IMMUTABLE
RETURN (SELECT string_agg(format('%s=''%s''', key, regexp_replace(value, '[''\\]', '\\\&', 'g')), ' ') FROM jsonb_each_text(keywords));

CREATE FUNCTION queen_proxy.options_of(connection text) RETURNS text LANGUAGE C STABLE STRICT AS 'MODULE_PATHNAME', 'queen_cluster_options_of';

-- What the connection says wins. Its options follow queen's, which options='' anywhere in it turns off. All values are quoted,
-- so that none can swallow the password that is appended, and show it in an error.
CREATE FUNCTION queen_proxy.with_defaults(connection text) RETURNS text STABLE
RETURN queen_proxy.connection_string(
	'{"application_name": "queen_cluster", "tcp_user_timeout": 10000, "keepalives_idle": 5, "keepalives_interval": 1}' || queen_proxy.keywords(connection)
	|| jsonb_build_object('options', concat_ws(' ',
		CASE WHEN ('options', '') NOT IN (SELECT * FROM queen_proxy.each_keyword(connection)) THEN
			'-c DateStyle=ISO -c IntervalStyle=postgres -c jit=off -c client_connection_check_interval=500 -c default_transaction_isolation=read\ committed' END,
		CASE WHEN queen_proxy.keywords(connection) ?| '{options, service}' THEN queen_proxy.options_of(connection) END)));

-- For the foreign server. Sessions choose among several hosts by giving libpq a default for hostaddr (src/route.h).
CREATE FUNCTION queen_proxy.without_address_list(connection text) RETURNS text IMMUTABLE
RETURN coalesce((
	SELECT queen_proxy.connection_string(k - 'hostaddr' || jsonb_build_object('host', (
		SELECT string_agg(coalesce(nullif(name, ''), address), ',')
		FROM unnest(string_to_array(k ->> 'host', ','), string_to_array(k ->> 'hostaddr', ',')) h (name, address))))
	FROM queen_proxy.keywords(connection) k WHERE k ->> 'hostaddr' LIKE '%,%'), connection);

CREATE FUNCTION queen_proxy.host_in_use(node integer) RETURNS integer LANGUAGE C AS 'MODULE_PATHNAME', 'queen_cluster_host_in_use';

-- Puts so many hosts last, so that a client does not wait for them, and sees that the node has moved.
CREATE FUNCTION queen_proxy.rotate_hosts(connection text, skipped integer) RETURNS text IMMUTABLE
RETURN coalesce((
	SELECT queen_proxy.connection_string(k || jsonb_object_agg(keyword, array_to_string(parts[skipped + 1:] || parts[:skipped], ',')))
	FROM queen_proxy.keywords(connection) k, unnest('{host, hostaddr, port}'::text[]) keyword, string_to_array(k ->> keyword, ',') parts
	WHERE skipped > 0 AND k ? keyword AND NOT k ? 'service' GROUP BY k), connection);

