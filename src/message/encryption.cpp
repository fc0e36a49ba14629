/*
 * encryption.cpp: see encryption.h.
 *
 * Raises. Locks: the queue's row, once, and without waiting. Runs in backends.
 */
#include "message/encryption.h"

namespace queen
{

namespace
{

/* Every message comes here, so this looks only at the start, and parses nothing. */
bool
is_envelope(StoredValue content)
{
	/* in a jsonb, the keys follow the header and four entries, the shorter one first */
	constexpr Size keys_at = sizeof(uint32) + 4 * sizeof(JEntry);
	std::string_view bytes((const char *) content.bytes.data(), content.bytes.size());
	uint32 header;

	if (content.form == ValueForm::text)
		return bytes.starts_with(R"({"queen_codec":)") ||
			   ((bytes.starts_with(R"({"json":)") || bytes.starts_with(R"({"bytes":)")) &&
				bytes.find(R"("queen_codec":)") != bytes.npos);
	if (content.form != ValueForm::jsonb || bytes.size() <= keys_at)
		return false;
	memcpy(&header, bytes.data(), sizeof(header));
	bytes.remove_prefix(keys_at);
	return header == (JB_FOBJECT | 2) &&
		   (bytes.starts_with("jsonqueen_codec") || bytes.starts_with("bytesqueen_codec"));
}

} // namespace

bool
encryption_check(Name queue, bool is_encrypted, StoredValue content)
{
	if (is_envelope(content))
		return !is_encrypted;
	if (is_encrypted)
		raise_wrong_state(
			errmsg("queue \"%s\" takes only encrypted messages", name_to_cstring(queue)),
			errhint("Give this client the codec. To allow both kinds, set the queue's option \"encrypted\" to false."));
	return false;
}

bool
encryption_begin(const pg_uuid_t *tenant, Name queue)
{
	QueueRow row;

	if (!queue_find(tenant, queue, &row))
		return false;
	if (row.options.encrypted || queue_option_is_set(&row, "encrypted"))
		return true;
	Relation table = open_table(Table::queues, RowExclusiveLock);

	/* if another transaction has the row, a later message does this */
	if (lock_row(table, &row.tid, GetLatestSnapshot(), false, LockTupleNoKeyExclusive) == TM_Ok)
	{
		queue_set_extra(&row, encrypted_extra, "{}");
		queue_write_locked(&row);
	}
	table_close(table, NoLock);
	return true;
}

} // namespace queen
