/*
 * bare_keys.cpp: dedup keys without the name of a type. See bare_keys.h.
 *
 * Raises. Locks: only tables. Runs in backends.
 */
#include "jobs/bare_keys.h"

#include "jobs/reader.h"
#include "workqueue/put/dedup.h"
#include "workqueue/rows/job_notes.h"

namespace queen
{

namespace
{

/* Rails names a job by its class, and Django by the last part of its dotted path. */
bool
type_has_name(Name type, std::string_view name)
{
	const std::string_view path(type.data, (Size) type.size);

	return path == name || path.substr(path.rfind('.') + 1) == name;
}

/* A finished job may have left no trace but its key. Its type is then unknown, and a repeat is better than a loss. */
bool
job_has_name(const QueueRow *queue, const core::Uuid &id, std::string_view name)
{
	JobReader reader;
	Job job;

	job_reader_open(&reader, name_from_cstring(queue->name), AccessShareLock);

	const bool matches = job_find(&reader, id, &job) && type_has_name(job_type_of(&job), name);

	job_reader_close(&reader);
	return matches;
}

bool
find_key_row(const QueueRow *queue, Name dedup_key, JobKey *key)
{
	const core::Uuid hash = dedup_hash_of(dedup_key);

	return find_row(Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock,
					{queue->log_id, &hash}, [&](TupleTableSlot *slot) { *key = job_key_read(slot); });
}

} // namespace

bool
bare_key_find(const QueueRow *queue, Name dedup_key, Name type, JobKey *found)
{
	/* both the name and the key may have colons of their own */
	for (int colon = 1; colon < dedup_key.size - 1; colon++)
	{
		const std::string_view name(dedup_key.data, (Size) colon);

		if (dedup_key.data[colon] == ':' && (type.data == nullptr || type_has_name(type, name)) &&
			find_key_row(queue, {dedup_key.data + colon + 1, dedup_key.size - colon - 1}, found) &&
			job_has_name(queue, found->id, name))
			return true;
	}
	return false;
}

} // namespace queen
