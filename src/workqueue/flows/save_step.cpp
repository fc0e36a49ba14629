/*
 * save_step.cpp: queen.save_step and step_key. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the job's row, then the step. Runs in backends, at any isolation level.
 */
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "workqueue/end/ending.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/flows/step_watch.h"

namespace queen
{

namespace
{

const char *
next_step_of(Jsonb *next)
{
	constexpr JsonField fields[] = {{"step", TEXTOID}, {"round", INT4OID}};
	NullableDatum values[std::size(fields)];

	if (next == nullptr)
		return off_the_way;
	json_object_read(next, "next", fields, values);

	const auto [step, round] = values;

	return step_name_stored(
		{name_to_cstring(json_field_name(step, "step")), json_option_count(round, "round", max_steps, 1)});
}

} // namespace

/* queen.save_step(message_id, receipt, step, result, options) returns boolean */
SQL_FUNCTION(queen_save_step)
{
	constexpr JsonField fields[] = {
		{"reset_attempts", BOOLOID}, {"failure", INT4OID}, {"next", JSONBOID}, {"aside", BOOLOID}};
	const Datum result = PG_ARGISNULL(3) ? 0 : PG_GETARG_DATUM(3);
	NullableDatum options[std::size(fields)];
	RunningJob running;
	bool saved = false;

	running_job_open(&running, fcinfo, "queen.save_step()");
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", fields, options, "option");

	const auto [reset_attempts, failure, next, aside] = options;
	const StepName name = {running.step, json_option_count(failure, "failure", max_steps, 1), !failure.isnull};
	const char *next_step = next_step_of(json_field_jsonb(next));

	step_check_result(result);
	if (running_job_lock(&running))
	{
		const bool is_limited = job_header_count(message_row_headers(&running.reader.row), step_attempts_header) != 0;
		/* a step that has used up its own attempts must leave some to what follows, but one aside may be another */
		const bool resets = is_limited ? !json_option_flag(aside) : !name.is_failure;

		step_watch_go_on(&running);
		if (!name.is_failure && (running.reader.row.flow & flow_has_steps) != 0)
			step_watch_replay(running.job, running.step);

		JobStep step =
			step_new(running.job, step_name_stored(name), name.is_failure ? StepKind::failure : StepKind::saved);

		step.write(name.is_failure ? "failed" : "saved", result);
		if (!tables_await_update())
			step.next = json_option_flag(aside) ? off_the_way : name.is_failure ? next_step : nullptr;
		saved = step_insert_or_lock(&step);
		running_job_go_on(&running, saved && json_option_flag(reset_attempts, resets));
		if (saved && !name.is_failure)
		{
			step_watch_check_way(running.job, running.step);
			step_watch_note_saved(running.job, running.step);
		}
	}
	receipt_reader_close(&running.reader);
	PG_RETURN_BOOL(saved);
}

/* queen.step_key(idempotency_key, step, options) returns uuid */
SQL_FUNCTION(queen_step_key)
{
	require_argument(fcinfo, 0, "idempotency_key");
	check_no_options(fcinfo);

	const Name step = name_argument(fcinfo, 1, "step");
	const char *utf8 = pg_server_to_any(name_to_cstring(step), step.size, PG_UTF8);
	StringInfoData input;
	core::Uuid key;

	initStringInfo(&input);
	appendBinaryStringInfo(&input, (const char *) PG_GETARG_UUID_P(0)->data, UUID_LEN);
	appendStringInfoString(&input, utf8);

	const Datum hash =
		DirectFunctionCall1(sha256_bytea, PointerGetDatum(cstring_to_text_with_len(input.data, input.len)));

	memcpy(key.bytes, VARDATA(DatumGetByteaP(hash)), UUID_LEN);
	/* version 8, and the variant of RFC 9562 */
	key.bytes[6] = (uint8) ((key.bytes[6] & 0x0f) | 0x80);
	key.bytes[8] = (uint8) ((key.bytes[8] & 0x3f) | 0x80);
	return uuid_to_datum(key);
}

} // namespace queen
