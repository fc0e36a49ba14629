/*
 * json_text.cpp: JSON messages that are stored as text. See json_text.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/json_text.h"

#include "core/json_scan.h"

namespace queen
{

namespace
{

const text *
rewritten(core::ByteView json, std::size_t (*rewrite)(core::ByteView, std::uint8_t *))
{
	text *result = (text *) palloc(VARHDRSZ + json.size());
	const Size length = rewrite(json, (uint8 *) VARDATA(result));

	SET_VARSIZE(result, VARHDRSZ + length);
	return result;
}

} // namespace

CheckedJson
json_text_check(core::ByteView json)
{
	const core::JsonScan scan = core::json_scan(json);

	if (!scan.is_plain || (scan.has_wide_escape && GetDatabaseEncoding() != PG_UTF8))
		return {(const struct varlena *) json_text_to_jsonb(json), false};
	/* as escapes, characters could be restored into a database whose encoding lacks them */
	return {scan.has_wide_escape ? rewritten(json, core::json_resolve_wide_escapes) : nullptr, true,
			scan.has_white_space};
}

Datum
json_text_compact(core::ByteView json)
{
	return PointerGetDatum(rewritten(json, core::json_drop_white_space));
}

Jsonb *
json_text_to_jsonb(core::ByteView json)
{
	/* the parser's tree takes many times the memory of its result */
	MemoryContext parsing = AllocSetContextCreate(CurrentMemoryContext, "queen JSON text", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(parsing);
	char *terminated = (char *) palloc(json.size() + 1);
	Datum parsed;

	if (!json.empty())
		memcpy(terminated, json.data(), json.size());
	terminated[json.size()] = '\0';
	parsed = DirectFunctionCall1(jsonb_in, CStringGetDatum(terminated));
	MemoryContextSwitchTo(caller);
	parsed = datumCopy(parsed, false, -1);
	MemoryContextDelete(parsing);
	return (Jsonb *) DatumGetPointer(parsed);
}

Jsonb *
json_datum_to_jsonb(Datum json)
{
	text *plain = DatumGetTextPP(json);
	Jsonb *result = json_text_to_jsonb({(const uint8 *) VARDATA_ANY(plain), VARSIZE_ANY_EXHDR(plain)});

	if (PointerGetDatum(plain) != json)
		pfree(plain);
	return result;
}

Jsonb *
stored_jsonb(core::ByteView bytes, bool is_text)
{
	if (is_text)
		return json_text_to_jsonb(bytes);
	/* a frame holds a jsonb without its length and alignment */
	return (Jsonb *) cstring_to_text_with_len((const char *) bytes.data(), (int) bytes.size());
}

} // namespace queen
