/*
 * catalog_scan.h: reading a system catalog where it has no cache. Raises. Locks the catalog while it is read.
 */
#ifndef QUEEN_SERVER_CATALOG_SCAN_H
#define QUEEN_SERVER_CATALOG_SCAN_H

#include "server/pg.h"

namespace queen
{

/* Call visit(row, columns) for each row that has these oids in the first one or two columns of the index. */
template <typename Visit>
void
catalog_each(Oid catalog, Oid index, std::initializer_list<std::pair<AttrNumber, Oid>> keys, Visit visit,
			 Snapshot snapshot = nullptr)
{
	Relation table = table_open(catalog, AccessShareLock);
	ScanKeyData conditions[2];
	int count = 0;

	for (const auto &[column, value] : keys)
		ScanKeyInit(&conditions[count++], column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(value));
	SysScanDesc scan = systable_beginscan(table, index, count > 0, snapshot, count, conditions);

	while (HeapTuple row = systable_getnext(scan))
		visit(row, RelationGetDescr(table));
	systable_endscan(scan);
	table_close(table, AccessShareLock);
}

} // namespace queen

#endif
