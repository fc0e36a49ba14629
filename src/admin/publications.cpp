/*
 * publications.cpp: finds hazardous publications. See publications.h.
 *
 * Raises. Locks: the published tables, briefly and without waiting. Runs in backends, also on a standby.
 */
#include "admin/publications.h"

#include "server/catalog_scan.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

namespace
{

enum PublishedColumn : int
{
	col_publication = 1,
	col_table,
	col_is_implied,
	col_may_lose,
	col_idle_slot,
};

/* Not from pg_publication_tables, which would lock all tables of the database. */
constexpr const char *published_tables = R"(
	SELECT p.pubname, c.oid, p.puballtables OR n.oid IS NOT NULL,
		(p.pubupdate OR p.pubdelete) AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL OR c.relreplident = 'n'),
		(SELECT min(slot_name::text) FROM pg_replication_slots
			WHERE database = current_database() AND plugin = 'pgoutput' AND NOT active AND NOT pg_is_in_recovery())
	FROM pg_extension e
		JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
		JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid) AND c.relkind = 'r'
		CROSS JOIN pg_publication p
		LEFT JOIN pg_publication_rel r ON (r.prpubid, r.prrelid) = (p.oid, c.oid)
		LEFT JOIN pg_publication_namespace n ON (n.pnpubid, n.pnnspid) = (p.oid, c.relnamespace)
	WHERE e.extname IN ('queen', 'queen_cluster')
		-- a publication of all tables lists only its exceptions
		AND (p.puballtables <> (r.oid IS NOT NULL) OR n.oid IS NOT NULL)
	ORDER BY 1, 2)";

/* Why the executor would refuse to change the table's rows, or null. Our own writes go on, or the queues would stop. */
const char *
refusal_of(Oid table_id)
{
	ErrorData *error = try_in_subtransaction([&] {
		Relation table =
			ConditionalLockRelationOid(table_id, AccessShareLock) ? try_table_open(table_id, NoLock) : nullptr;

		if (table == nullptr)
			return;
		CheckCmdReplicaIdentity(table, CMD_UPDATE);
		CheckCmdReplicaIdentity(table, CMD_DELETE);
		table_close(table, AccessShareLock);
	});

	if (error == nullptr)
		return nullptr;
	if (error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE)
		return "The table has no replica identity.";
	if (error->sqlerrcode != ERRCODE_INVALID_COLUMN_REFERENCE)
		ReThrowError(error);
	return error->detail;
}

PublicationHazard
implied_tables(const char *publication, const char *idle_slot)
{
	return {
		publication,
		"includes the tables of queen",
		psprintf("A subscriber that lacks them stops for all tables at the first message, and its slot retains WAL.%s",
				 idle_slot != nullptr ? psprintf(" Replication slot \"%s\" is not in use.", idle_slot) : ""),
		"Create the extension on each subscriber, or publish only your own tables or schemas.",
		false,
		idle_slot != nullptr};
}

PublicationHazard
filtered_table(const char *publication, Oid table, const char *refusal)
{
	const char *name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), get_rel_name(table));

	return {publication, psprintf("can lose updates and deletes of table %s", name), refusal,
			"Publish only inserts, remove the row filter or column list, or change the table's REPLICA IDENTITY.",
			true};
}

} // namespace

LocalArray<PublicationHazard>
publication_hazards(const char *publication)
{
	const MemoryContext caller = CurrentMemoryContext;
	LocalArray<PublicationHazard> hazards = {};
	const char *last_implied = "";
	bool has_publications = false;

	catalog_each(PublicationRelationId, InvalidOid, {}, [&](HeapTuple, TupleDesc) { has_publications = true; });
	if (!has_publications)
		return hazards;

	const int settings = NewGUCNestLevel();

	(void) set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);
	if (SPI_connect() != SPI_OK_CONNECT || SPI_execute(published_tables, false, 0) != SPI_OK_SELECT)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not read the publications")));

	const SPITupleTable *rows = SPI_tuptable;

	MemoryContextSwitchTo(caller);
	for (HeapTuple row : std::span(rows->vals, rows->numvals))
	{
		const auto value = [&](PublishedColumn column) { return SPI_getvalue(row, rows->tupdesc, column); };
		const char *name = value(col_publication);
		const Oid table = atooid(value(col_table));

		if (publication != nullptr && strcmp(name, publication) != 0)
			continue;
		if (*value(col_is_implied) == 't' && strcmp(name, last_implied) != 0)
		{
			hazards.append(implied_tables(name, value(col_idle_slot)));
			last_implied = name;
		}
		if (const char *refusal = *value(col_may_lose) == 't' ? refusal_of(table) : nullptr)
			hazards.append(filtered_table(name, table, refusal));
	}
	(void) SPI_finish();
	AtEOXact_GUC(true, settings);
	return hazards;
}

} // namespace queen
