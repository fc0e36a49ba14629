/*
 * step_names.cpp: the stored names of steps. See step_names.h.
 *
 * Raises. No locks. Runs in backends and workers.
 */
#include "workqueue/steps/step_names.h"

#include "workqueue/steps/step_rows.h"

namespace queen
{

namespace
{

/* Those of a failure, of a later wait, and of a marker. */
constexpr char name_separators[] = "\x1e\x1f\x1d";

} // namespace

const char *
step_name_stored(const StepName &name)
{
	if (name.round == 1 && !name.is_failure && !name.is_marker)
		return name.base;
	return psprintf("%s%c%d", name.base, name_separators[name.is_marker ? 2 : !name.is_failure], name.round);
}

StepName
step_name_parse(const char *stored)
{
	const char *separator = strpbrk(stored, name_separators);

	if (separator == nullptr)
		return {stored};
	return {pnstrdup(stored, (Size) (separator - stored)),
			(int32) std::clamp(strtol(separator + 1, nullptr, 10), 1L, (long) max_steps),
			*separator == name_separators[0], *separator == name_separators[2]};
}

const char *
step_name_shown(const char *stored)
{
	const StepName name = step_name_parse(stored);

	return name.round == 1 ? name.base : psprintf("%s#%d", name.base, name.round);
}

void
step_name_check(const text *stored)
{
	const char *whole = text_to_cstring(stored);
	const StepName name = step_name_parse(whole);

	(void) name_from_text(strcmp(step_name_stored(name), whole) == 0 ? cstring_to_text(name.base) : stored, "name");
}

} // namespace queen
