/*
 * sizes.cpp: the settings that size shared memory. See sizes.h.
 *
 * sizes_init raises on a conflict. No locks. Runs in every process that loads the library.
 */
#include "server/sizes.h"

#include "server/settings.h"

namespace queen
{

int setting_dedup_size;
int setting_hotlist_size;
int setting_limits_size;
int setting_partition_cache_size;
int setting_state_consumers;
int setting_state_groups;
int setting_state_job_types;
int setting_state_queues;

namespace
{

constexpr int automatic = -1;
constexpr int megabyte = 1024;
constexpr int gigabyte = 1024 * megabyte;

struct SizeSetting
{
	const char *name;
	int *variable;
	int unit;
	int least;
	int most;
	bool allows_zero; /* besides the range */
	int small;		  /* these two are for size_for_server */
	int large;
	bool grows; /* the automatic value is always `large`, and only what is reserved depends on the server */
	const char *summary;
	const char *detail;
};

constexpr SizeSetting sizes[] = {
	{.name = "queen.dedup_size",
	 .variable = &setting_dedup_size,
	 .unit = GUC_UNIT_KB,
	 .most = Min(MAX_KILOBYTES, 64 * gigabyte),
	 .small = 8 * megabyte,
	 .large = 128 * megabyte,
	 .summary = "Sets the shared memory for the dedup keys of log queues.",
	 .detail = "0 disables it. -1 means 8 to 128 MB, by shared_buffers."},
	{.name = "queen.hotlist_size",
	 .variable = &setting_hotlist_size,
	 .unit = GUC_UNIT_KB,
	 .least = megabyte, /* less would leave each shard only a few dozen candidates */
	 .most = MAX_KILOBYTES,
	 .allows_zero = true,
	 .small = 8 * megabyte,
	 .large = 64 * megabyte,
	 .summary = "Sets the shared memory of the hot-list.",
	 .detail = "0 disables it. -1 means 8 to 64 MB, by shared_buffers."},
	{.name = "queen.limits_size",
	 .variable = &setting_limits_size,
	 .unit = GUC_UNIT_KB,
	 .least = 64,
	 .most = Min(MAX_KILOBYTES, 64 * gigabyte),
	 .small = 6 * megabyte,
	 .large = 32 * megabyte,
	 .summary = "Sets the shared memory for queue limits and key scheduling.",
	 .detail = "-1 means 6 to 32 MB, by shared_buffers."},
	{.name = "queen.partition_cache_size",
	 .variable = &setting_partition_cache_size,
	 .unit = GUC_UNIT_KB,
	 .least = 64,
	 .most = MAX_KILOBYTES,
	 .small = 4 * megabyte,
	 .large = 64 * megabyte,
	 .summary = "Sets the shared memory in which pushes find partitions.",
	 .detail = "Each takes 66 bytes. -1 means 4 to 64 MB, by "
			   "shared_buffers."},
	{.name = "queen.state_consumers",
	 .variable = &setting_state_consumers,
	 .most = 10000000,
	 .small = 10000,
	 .large = 100000,
	 .grows = true,
	 .summary = "Sets the number of rows of pg_stat_queen_consumers beyond 16 for each session.",
	 .detail = "Each takes about 150 bytes. -1 means "
			   "100000."},
	{.name = "queen.state_groups",
	 .variable = &setting_state_groups,
	 .least = 64,
	 .most = 1000000,
	 .small = 1000,
	 .large = 10000,
	 .grows = true,
	 .summary = "Sets the number of consumer groups with statistics.",
	 .detail = "Each takes about 900 bytes. -1 means 10000."},
	{.name = "queen.state_job_types",
	 .variable = &setting_state_job_types,
	 .least = 64,
	 .most = 1000000,
	 .small = 1500,
	 .large = 15000,
	 .summary = "Sets the number of rows of pg_stat_queen_job_types.",
	 .detail = "One queue gets at most two thirds. Each takes about 2,600 bytes. -1 means 1500 to 15000, by "
			   "shared_buffers."},
	{.name = "queen.state_queues",
	 .variable = &setting_state_queues,
	 .least = 64,
	 .most = 1000000,
	 .small = 1000,
	 .large = 10000,
	 .grows = true,
	 .summary = "Sets the number of queues with statistics.",
	 .detail = "Each takes about 1,700 bytes. -1 means 10000."},
};

/* Fixed at the start: a reload checks values that it does not apply, and a crash lays out the memory again. */
constinit int reserved[lengthof(sizes)] = {};
constinit bool is_defined = false;

/* Replacing -1 here makes SHOW give the effective value, and a reload find it unchanged. */
bool
check_size(Size index, int *value)
{
	const SizeSetting &size = sizes[index];
	const int step = size.unit == GUC_UNIT_KB ? megabyte : 1;
	int at_start = *value;

	if (*value == automatic)
	{
		at_start = size_for_server(size.small / step, size.large / step) * step;
		*value = size.grows ? size.large : at_start;
	}
	else if (*value < size.least && !(*value == 0 && size.allows_zero))
	{
		GUC_check_errdetail("The value must be -1%s or at least %d%s.", size.allows_zero ? ", 0" : "", size.least,
							size.unit == GUC_UNIT_KB ? " kB" : "");
		return false;
	}
	if (!is_defined)
		reserved[index] = at_start;
	return true;
}

/* A check hook is not told its setting, so each needs one of its own. */
template <Size index = 0>
void
define_sizes(GucContext context)
{
	const SizeSetting &size = sizes[index];

	DefineCustomIntVariable(
		size.name, size.summary, size.detail, size.variable, automatic, automatic, size.most, context, size.unit,
		[](int *value, void **, GucSource) { return check_size(index, value); }, nullptr, nullptr);
	if constexpr (index + 1 < lengthof(sizes))
		define_sizes<index + 1>(context);
}

} // namespace

void
sizes_init(GucContext context)
{
	define_sizes(context);
	is_defined = true;
}

int
size_for_server(int small, int large)
{
	constexpr int64 low = 128 * megabyte;
	constexpr int64 high = gigabyte;
	const int64 buffers = Min(Max((int64) NBuffers * (BLCKSZ / 1024), low), high);

	return small + (int) ((large - small) * (buffers - low) / (high - low));
}

int
size_reserved(const int *setting)
{
	/* without preload there is nothing to grow into */
	for (Size i = 0; i < lengthof(sizes) && setting_preloaded(); i++)
		if (sizes[i].variable == setting)
			return reserved[i];
	return *setting;
}

} // namespace queen
