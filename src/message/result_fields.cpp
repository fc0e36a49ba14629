/*
 * result_fields.cpp: the fields that name a result. See result_fields.h.
 *
 * Raises. No locks. Runs in backends and in the pulse.
 */
#include "message/result_fields.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

constexpr double longest_result_ttl = 100.0 * 366 * SECS_PER_DAY;

JsonbValue
write_field(const JsonbValue *write, std::string_view name)
{
	JsonbValue field = {jbvNull};

	(void) getKeyJsonValueFromContainer(write->val.binary.data, name.data(), (int) name.size(), &field);
	return field;
}

bool
is_container(const JsonbValue *value, uint32 kind)
{
	return value->type == jbvBinary && (value->val.binary.data->header & kind) != 0;
}

const char *
write_flaw(const JsonbValue *write)
{
	constexpr std::string_view names[] = {"queue", "id", "member", "position", "ttl"};
	JsonbValue fields[lengthof(names)] = {};
	const auto &[queue, id, member, position, ttl] = fields;
	uint32 known = 0;

	if (!is_container(write, JB_FOBJECT))
		return "a write must be a JSON object";
	for (Size i = 0; i < lengthof(names); i++)
		known += getKeyJsonValueFromContainer(write->val.binary.data, names[i].data(), (int) names[i].size(),
											  &fields[i]) != nullptr;
	if (known != JsonContainerSize(write->val.binary.data))
		return "a write can have only queue, id, ttl, member and position";
	if (queue.type != jbvString || id.type != jbvString || (member.type != jbvString && member.type != jbvNull))
		return "queue, id and member must be strings";
	(void) name_from_text(cstring_to_text_with_len(queue.val.string.val, queue.val.string.len), "queue");
	if (const double number = json_float_of(&position, -1);
		position.type != jbvNull &&
		(member.type == jbvNull || number < 0 || number > PG_INT32_MAX || number != std::floor(number)))
		return "position needs a member, and must be an integer that is not negative";
	if (member.type != jbvNull && ttl.type != jbvNull)
		return "a member has no ttl";
	if (JsonbValue given = ttl; ttl.type != jbvNull)
		(void) result_expiry(&given, 0);
	return nullptr;
}

} // namespace

const char *
results_header_flaw(const JsonbValue *writes)
{
	const char *flaw = is_container(writes, JB_FARRAY) ? nullptr : "it must be a JSON array";

	for (uint32 i = 0; flaw == nullptr && i < JsonContainerSize(writes->val.binary.data); i++)
		flaw = write_flaw(getIthJsonbValueFromContainer(writes->val.binary.data, i));
	return flaw;
}

bool
results_header_is_allowed(const JsonbValue *writes, Oid role, const char *proven)
{
	if (!is_container(writes, JB_FARRAY))
		return false;
	for (uint32 i = 0; const JsonbValue *write = getIthJsonbValueFromContainer(writes->val.binary.data, i); i++)
	{
		const JsonbValue queue = is_container(write, JB_FOBJECT) ? write_field(write, "queue") : JsonbValue{};

		if (queue.type != jbvString)
			return false;

		const Name name = {queue.val.string.val, queue.val.string.len};

		if ((proven == nullptr || std::string_view(name.data, (Size) name.size) != proven) &&
			(!OidIsValid(role) || !role_may_call(role, "write_results", Right::producer, name)))
			return false;
	}
	return true;
}

TimestampTz
result_expiry(JsonbValue *ttl, TimestampTz now)
{
	double seconds = json_float_of(ttl);

	if (ttl->type != jbvNumeric)
	{
		const Interval *interval = DatumGetIntervalP(json_field_value(ttl, {"ttl", INTERVALOID}, "field").value);

		seconds = (double) interval->time / USECS_PER_SEC +
				  ((double) interval->month * DAYS_PER_MONTH + interval->day) * SECS_PER_DAY;
	}
	if (seconds <= 0)
		raise_invalid(errmsg("the ttl of a result must be positive"), errhint("Leave it out to keep the result."));
	return seconds > longest_result_ttl ? DT_NOEND : now + std::llround(seconds * USECS_PER_SEC);
}

} // namespace queen
