/*
 * readiness.cpp: the rules of "queen check". See readiness.h.
 */
#include "queries/readiness.h"

namespace queen::cli::queries
{

namespace
{

constexpr int oldest_server = 15;
constexpr int newest_server = 19;

/* The row "server". pg_settings and pg_stat_activity hide what the role may not see; such facts are null or estimated. */
constexpr Sql server_facts = R"sql(
	SELECT current_setting('server_version_num')::int / 10000 AS major,
		(SELECT default_version FROM pg_available_extensions WHERE name = 'queen') AS available,
		(SELECT extversion FROM pg_extension WHERE extname = 'queen') AS installed,
		EXISTS (SELECT FROM pg_settings WHERE name LIKE 'queen.%' AND context = 'postmaster') AS is_preloaded,
		EXISTS (SELECT FROM pg_settings WHERE name = 'shared_preload_libraries' AND source = 'command line') AS is_on_command_line,
		EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^Patroni') AS has_patroni,
		EXISTS (SELECT FROM pg_roles WHERE rolname IN ('rds_superuser', 'cloudsqlsuperuser', 'alloydbsuperuser', 'azure_pg_admin',
			'neon_superuser')) AS is_managed,
		pg_size_bytes(current_setting('shared_buffers')) >> 20 AS buffers_mb,
		current_setting('max_worker_processes')::int AS slots,
		coalesce(substring(current_setting('queen.max_workers', true), '^[0-9]{1,9}$')::int,
			greatest(current_setting('max_worker_processes')::int / 2, 2)) AS budget,
		greatest(
			(SELECT count(*) FROM pg_stat_activity WHERE backend_type !~ '^(queen|client backend|autovacuum|parallel worker|wal(sender|receiver|writer|summarizer))'
				AND backend_type NOT IN ('archiver', 'background writer', 'checkpointer', 'startup', 'io worker', 'slotsync worker')),
			(SELECT count(pid) FROM pg_stat_subscription) + least(current_setting('max_logical_replication_workers')::int, 1,
				current_setting('max_worker_processes')::int)) AS used_slots,
		EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical')
			OR EXISTS (SELECT pid FROM pg_stat_replication EXCEPT SELECT active_pid FROM pg_replication_slots) AS has_standbys,
		needed, libraries, ARRAY(SELECT btrim(l, E' \t"') FROM string_to_table(libraries, ',') l WHERE btrim(l, E' \t"') <> '') AS library_list
	FROM configured)sql";

/* Each returns severity, code, message, detail and hint. */
constexpr Sql readiness_rules[] = {
	R"sql('critical', 'managed_service', 'This server belongs to a managed service',
		'Such services accept only their provider''s extensions.', 'Install queen on a server that you administer.'
	FROM server WHERE available IS NULL AND is_managed)sql",

	R"sql('critical', 'files_missing', 'The files of queen are not on the server',
		'CREATE EXTENSION would fail, and with queen in shared_preload_libraries the server would not start.',
		format('Install the package postgresql-%s-queen there, or run "make install".', major)
	FROM server WHERE available IS NULL AND NOT is_managed)sql",

	R"sql('warning', 'files_outdated', format('The server has the files of queen %s', available),
		format('The other commands of this program need version %s.', needed),
		format('Install the current package postgresql-%s-queen.', major)
	FROM server WHERE string_to_array(available, '.')::int[] < string_to_array(needed, '.')::int[])sql",

	R"sql('critical', 'no_worker_slots', 'Too few background worker slots are free',
		format('max_worker_processes is %s, of which others use %s. queen needs 2, or no timer fires and nothing is cleaned up, and 3 for handlers.',
			slots, used_slots),
		format('Raise max_worker_processes to %s and restart, on the standbys first: with a lower value than the primary''s, their replay pauses.',
			greatest(8, 2 * used_slots + 4))
	FROM server WHERE slots - used_slots < 2)sql",

	R"sql('warning', 'few_worker_slots', 'queen could take the last background worker slots',
		format('max_worker_processes is %s, of which others use %s. queen takes up to %s, which leaves none for parallel queries or a new subscription.',
			slots, used_slots, budget),
		CASE WHEN slots - used_slots > 2 THEN format('Set queen.max_workers = %s in postgresql.conf, or raise', greatest(2, slots - used_slots - 2)) ELSE 'Raise' END
			|| ' max_worker_processes, on the standbys first.'
	FROM server WHERE slots - used_slots BETWEEN 2 AND budget)sql",

	R"sql('notice', 'no_handlers', 'Handlers in SQL will not run',
		format('queen may use %s background processes, and needs a third for them.', least(budget, slots - used_slots)),
		'If you use them, raise max_worker_processes to 8 or more, and queen.max_workers if it is set.'
	FROM server WHERE least(budget, slots - used_slots) = 2)sql",

	R"sql('critical', 'schema_taken', format('Schema "%s" is in the way', n.nspname),
		'CREATE EXTENSION would fail, because it holds objects or another role controls it.', 'Rename or drop the schema.'
	FROM server, pg_namespace n WHERE installed IS NULL AND CASE
		WHEN n.nspname IN ('queen_roles', 'queen_internal')
			THEN EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid, deptype) = (n.tableoid, n.oid, 'n'))
		WHEN n.nspname = 'queen' THEN EXISTS (
			SELECT n.nspowner UNION SELECT grantee FROM aclexplode(n.nspacl) WHERE privilege_type = 'CREATE'
			UNION SELECT s.refobjid FROM pg_depend d JOIN pg_shdepend s USING (classid, objid) JOIN pg_database b ON b.oid = s.dbid
				WHERE (d.refclassid, d.refobjid, s.deptype, b.datname) = (n.tableoid, n.oid, 'o', current_database())
			EXCEPT SELECT oid FROM pg_roles WHERE rolsuper) END)sql",

	R"sql('critical', 'default_privileges', 'Default privileges let other roles create objects in new schemas',
		format('CREATE EXTENSION would fail if role %s ran it.', defaclrole::regrole),
		'As a superuser, create the schema queen first, and revoke CREATE on it from those roles.'
	FROM pg_default_acl JOIN pg_roles r ON r.oid = defaclrole AND r.rolsuper
	WHERE defaclobjtype = 'n' AND to_regnamespace('queen') IS NULL
		AND EXISTS (SELECT grantee FROM aclexplode(defaclacl) WHERE privilege_type = 'CREATE' EXCEPT SELECT oid FROM pg_roles WHERE rolsuper))sql",

	R"sql('critical', 'no_plpgsql', 'This database lacks PL/pgSQL', 'CREATE EXTENSION would fail.', 'Run CREATE EXTENSION plpgsql.'
	WHERE NOT EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql'))sql",

	R"sql('warning', 'published_tables', format('Publication "%s" covers the tables of queen', pubname),
		'A subscriber that lacks them stops for all tables at the first message, and its slot retains WAL.',
		'Create the extension on each subscriber first, or publish only your own tables or schemas.'
	FROM pg_publication WHERE puballtables OR oid IN (SELECT pnpubid FROM pg_publication_namespace WHERE pnnspid = to_regnamespace('queen')))sql",

	R"sql('warning', 'decoded_tables', format('Replication slot "%s" may receive the tables of queen', slot_name),
		format('Its plugin %s uses no publication, so its reader may get every message, and tables may not shrink.', plugin),
		'Make the reader leave out the schema queen.'
	FROM pg_replication_slots WHERE database = current_database() AND plugin <> 'pgoutput')sql",

	R"sql('warning', 'autovacuum_off', 'Autovacuum does not run', 'Each completed message leaves dead rows, so the tables would keep growing.',
		format('Set %s = on.', name)
	FROM pg_settings WHERE name IN ('autovacuum', 'track_counts') AND setting = 'off')sql",

	R"sql('warning', 'held_snapshot', format('%s keeps deleted rows from being removed', holder), 'Until it ends, the tables of queues only grow.', remedy
	FROM (
		SELECT format('Replication slot "%s"', slot_name), 'Start its standby, or drop the slot.' FROM pg_replication_slots WHERE xmin IS NOT NULL AND NOT active
		UNION ALL
		SELECT format('Prepared transaction %L', gid), 'Run COMMIT PREPARED or ROLLBACK PREPARED.' FROM pg_prepared_xacts
		WHERE database = current_database() AND prepared < now() - interval '1 hour'
		UNION ALL
		SELECT format('The transaction of process %s', pid), 'It is over an hour old: end it.' FROM pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend' AND num_nonnulls(backend_xid, backend_xmin) > 0
			AND xact_start < now() - interval '1 hour') h (holder, remedy))sql",

	/* test/cli/check_test.py compares this with what the library takes */
	R"sql(CASE WHEN is_strict THEN 'warning' ELSE 'notice' END, 'memory',
		format('queen will reserve about %s MB of shared memory',
			ceil(62.5 + 342 * (least(greatest(buffers_mb, 128), 1024) - 128) / 896.0 + 0.03 * (current_setting('max_connections')::int - 100))),
		format('That follows from shared_buffers (%s). The server has %s now.', current_setting('shared_buffers'), current_setting('shared_memory_size')),
		CASE WHEN is_strict THEN 'huge_pages is on: raise vm.nr_hugepages first, or the server may not start.' END
	FROM server, (SELECT current_setting('huge_pages') = 'on') h (is_strict) WHERE NOT is_preloaded)sql",

	R"sql('notice', 'standbys', 'The standbys need queen, too',
		'Without it they replay the queues, but cannot serve them after a failover. One that gets the setting without the files does not start.',
		'On each, install the package first, and then add queen to shared_preload_libraries. "queen check" works there, too.'
	FROM server WHERE has_standbys)sql",

	R"sql('notice', 'no_shrinking', 'Beside a standby, queen does not shrink its tables after a backlog',
		'That would cancel transactions that have read them there. The space is reused, and the problem "bloat" gives the commands to return it.',
		'If no standby reads the tables of queen, set queen.reclaim_space = always.'
	FROM server WHERE has_standbys AND coalesce(current_setting('queen.reclaim_space', true), 'on') NOT IN ('always', 'off'))sql",

	R"sql('notice', 'retained_wal', 'A replication slot can keep a full disk from being drained',
		'Consumers write WAL, too. If pg_wal shares the disk, they go on only as long as checkpoints can recycle it.',
		'Set max_slot_wal_keep_size, or give pg_wal a disk of its own.'
	WHERE current_setting('max_slot_wal_keep_size') = '-1' AND EXISTS (SELECT FROM pg_replication_slots WHERE restart_lsn IS NOT NULL))sql",

	R"sql('warning', 'recovery_target', 'Timers, cron rules and handlers will run as soon as this recovery ends',
		'They may repeat what the recovery has undone.', 'To hold them, run ALTER SYSTEM SET queen.databases = none, and reload, first.'
	FROM server WHERE is_preloaded AND pg_is_in_recovery() AND (SELECT setting FROM pg_settings WHERE name = 'queen.databases') <> 'none'
		AND EXISTS (SELECT FROM pg_settings WHERE name ~ '^recovery_target(_(lsn|name|time|xid))?$' AND setting <> ''))sql",

	R"sql('notice', 'waits_in_statistics', 'pg_stat_statements will count the time that consumers wait for messages',
		'Those statements will lead by total time, although they use no processor.',
		'Rank statements by shared_blks_hit + shared_blks_read, or leave out those that call queen with a wait.'
	FROM server WHERE installed IS NULL AND libraries ~ 'pg_stat_statements')sql",

	/* ALTER SYSTEM takes one literal for each library: a single one with commas keeps the server from starting */
	R"sql(CASE WHEN installed IS NULL THEN 'notice' ELSE 'warning' END, 'not_preloaded', 'queen must be preloaded, which takes a restart',
		'Otherwise no timer fires, and nothing is cleaned up.',
		CASE WHEN available IS NULL THEN 'Install the files first. ' ELSE '' END || CASE
			WHEN library_list && '{queen, $libdir/queen, queen.so}' THEN 'It is in shared_preload_libraries already: restart the server.'
			WHEN libraries IS NULL THEN 'Add queen to the libraries in shared_preload_libraries, and restart the server.'
			WHEN is_on_command_line THEN format('Restart the server with -c shared_preload_libraries=%L on its command line.', plain)
			WHEN has_patroni THEN format('Set shared_preload_libraries to %L with "patronictl edit-config", and restart the members.', plain)
			WHEN current_setting('allow_alter_system', true) = 'off' THEN format('Set shared_preload_libraries = %L in the server''s configuration, and restart it.', plain)
			ELSE format('Run ALTER SYSTEM SET shared_preload_libraries = %s; and restart the server.', quoted) END
	FROM server, LATERAL (SELECT string_agg(l, ',' ORDER BY n), string_agg(quote_literal(l), ', ' ORDER BY n)
		FROM unnest(library_list || '{queen}') WITH ORDINALITY u (l, n)) wanted (plain, quoted)
	WHERE NOT is_preloaded)sql",

	R"sql('notice', 'not_installed', format('The extension must be created in database "%s"', current_database()),
		CASE WHEN pg_is_in_recovery() THEN 'This server is a standby, and gets it from its primary.'
			WHEN current_setting('is_superuser') = 'off' THEN format('Role "%s" may not do that.', current_user) END,
		'As a superuser, run CREATE EXTENSION queen' || CASE WHEN pg_is_in_recovery() THEN ' on the primary.' ELSE '.' END
	FROM server WHERE installed IS NULL)sql",

	R"sql('notice', 'update_needed', format('Extension "%s" has version %s, and its files have %s', name, installed_version, default_version), NULL,
		format('Once the server and its standbys run the new library, run ALTER EXTENSION %s UPDATE.', name)
	FROM pg_available_extensions WHERE CASE WHEN name IN ('queen', 'queen_cluster')
		THEN string_to_array(installed_version, '.')::int[] < string_to_array(default_version, '.')::int[] END)sql",

	R"sql('notice', 'owner_dump', format('With queen, role %s can dump the schema, but not all data', datdba::regrole),
		'The owner of the database may not read the messages of all tenants, so its full pg_dump fails.',
		format('If it makes backups, run SELECT queen.grant_backup(%L) once the extension is installed.', pg_get_userbyid(datdba))
	FROM pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'pg_read_all_data', 'USAGE')
		AND NOT EXISTS (SELECT FROM pg_class WHERE (relnamespace, relname) = (to_regnamespace('queen'), 'queue_grants')
			AND has_table_privilege(datdba, oid, 'SELECT')))sql",

	R"sql('notice', 'partly_checked', 'Not everything could be checked',
		format('Role "%s" may not see the preloaded libraries, or the processes of other roles.', current_user),
		'Run this again as a superuser or a member of pg_monitor.'
	WHERE NOT (pg_has_role('pg_read_all_settings', 'USAGE') AND pg_has_role('pg_read_all_stats', 'USAGE')))sql",
};

/* shared_preload_libraries as of the next start; null if the role cannot tell. */
OptionalText
configured_libraries(Connection &connection)
{
	const Result running = connection.run(
		"SELECT setting, pending_restart, source <> 'command line' AND current_setting('is_superuser')::boolean AS in_files "
		"FROM pg_settings WHERE name = 'shared_preload_libraries'");

	if (running.empty())
		return {};
	if (!running[0]["in_files"].boolean())
		return running[0]["pending_restart"].boolean() ? OptionalText() : running.value().optional();

	const Result written = connection.run(
		"SELECT setting FROM pg_file_settings WHERE lower(name) = 'shared_preload_libraries' ORDER BY seqno DESC LIMIT 1");

	return written.empty() ? "" : written.value().text();
}

Statement
unsupported_version(int major)
{
	return Statement("SELECT 'critical'::text AS severity, 'server_version'::text AS code, $1::text AS message, "
					 "$2::text AS detail, $3::text AS hint",
					 "queen does not run on PostgreSQL " + std::to_string(major),
					 "It needs version " + std::to_string(oldest_server) + " to " + std::to_string(newest_server) + ".",
					 major < oldest_server ? "Upgrade the server first." : "Use a newer version of queen.");
}

} // namespace

Result
readiness(Connection &connection)
{
	const int major = PQserverVersion(connection.get()) / 10000;

	if (major < oldest_server || major > newest_server)
		return connection.run(unsupported_version(major));

	const Transaction transaction(connection, "BEGIN ISOLATION LEVEL READ COMMITTED, READ ONLY");
	Statement statement("WITH configured (libraries, needed) AS (SELECT ");
	std::int64_t step = 0;

	/* a superuser runs this in a database that somebody else owns */
	connection.run(
		"SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('jit', 'off', true)");
	statement.sql("$1::text, $2::text), server AS ($3", configured_libraries(connection), needed_version, server_facts);
	statement.sql(") SELECT severity, code, message, detail, hint FROM (SELECT ");
	for (const Sql &rule : readiness_rules)
	{
		if (step > 0)
			statement.sql(" UNION ALL SELECT ");
		statement.value(step++).sql("::int, $1", rule);
	}
	return connection.run(statement.sql(") r (step, severity, code, message, detail, hint) "
										"ORDER BY array_position('{critical,warning}', severity), step, message"));
}

} // namespace queen::cli::queries
