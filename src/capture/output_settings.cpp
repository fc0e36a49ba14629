/*
 * output_settings.cpp: see output_settings.h.
 *
 * Raises. No locks. Runs in backends and in the keeper.
 */
#include "capture/output_settings.h"

#include "capture/keys.h"

namespace queen
{

namespace
{

constexpr Oid money_types[] = {MONEYOID};
constexpr Oid xml_types[] = {XMLOID};
constexpr Oid float_types[] = {FLOAT4OID, FLOAT8OID,  POINTOID, LSEGOID,  PATHOID,
							   BOXOID,	  POLYGONOID, LINEOID,	CIRCLEOID};
constexpr Oid time_types[] = {TIMESTAMPTZOID, TIMESTAMPOID, DATEOID};
constexpr Oid name_types[] = {REGCLASSOID,	   REGTYPEOID,	   REGPROCOID,	   REGPROCEDUREOID,
							  REGOPEROID,	   REGOPERATOROID, REGCONFIGOID,   REGDICTIONARYOID,
							  REGCOLLATIONOID, REGROLEOID,	   REGNAMESPACEOID};
constexpr Oid other_types[] = {INTERVALOID, BYTEAOID};

/* The settings that output and input functions read, and the types that do so. The last two are for conditions. */
constexpr struct
{
	const char *name;
	const char *value;
	std::span<const Oid> types;
} output_settings[] = {
	{"lc_monetary", nullptr, money_types},
	{"array_nulls", "on"},
	{"xmloption", "content", xml_types},
	{"extra_float_digits", "1", float_types},
	{"TimeZone", "UTC", time_types},
	{"DateStyle", "ISO, MDY", time_types},
	{"IntervalStyle", "postgres", other_types},
	{"bytea_output", "hex", other_types},
	{"search_path", "pg_catalog, pg_temp", name_types},
	{"quote_all_identifiers", "off", name_types},
	{"standard_conforming_strings", "on"},
	{"transform_null_equals", "off"},
};

constexpr uint32 setting_of_floats = 8;

} // namespace

uint32
output_settings_of(Oid type)
{
	/* an extension's type may print floating-point numbers */
	uint32 settings = type >= FirstNormalObjectId ? setting_of_floats : 0;

	if (type_is_array(type))
		settings |= setting_of_arrays;
	for (Size i = 0; i < lengthof(output_settings); i++)
		if (std::ranges::count(output_settings[i].types, type) > 0)
			settings |= 1U << i;
	each_part_of_type(type, [&](Oid part, const char *) { settings |= output_settings_of(part); });
	return settings;
}

int
output_settings_fix(uint32 settings, const char *lc_monetary)
{
	int level = 0;

	for (Size i = 0; i < lengthof(output_settings); i++)
	{
		const char *name = output_settings[i].name;
		const char *value = output_settings[i].value != nullptr ? output_settings[i].value : lc_monetary;

		if ((settings & 1U << i) == 0 || strcmp(GetConfigOption(name, false, false), value) == 0)
			continue;
		level = level != 0 ? level : NewGUCNestLevel();
		(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	}
	return level;
}

void
output_settings_restore(int level)
{
	if (level != 0)
		AtEOXact_GUC(true, level);
}

} // namespace queen
