/*
 * retry_leads.cpp: how far redeliveries are ahead of new jobs. See retry_leads.h.
 *
 * Never raises. Locks: the spinlock of one cache set, briefly. Initialized in the postmaster; runs in backends.
 */
#include "workqueue/rows/retry_leads.h"

#include "server/memory/local_cache.h"
#include "server/memory/shared_cache.h"

namespace queen
{

namespace
{

struct Lead
{
	int32 jobs;
};

/* 8,192 keys in some 300 kB. An entry without a lead is as good as free. */
using Leads = SharedCache<Lead, 1024, 8>;

constinit LocalCache<Lead, 251, CacheKey> local_leads = {};

CacheKey
cache_key(Oid install_id, const MessageRow *row)
{
	return {install_id, row->log_id * priority_count + row->priority, row->key_hash};
}

uint64
local_id(const CacheKey &key)
{
	return (uint64) key.id + (uint64) key.sub_id;
}

} // namespace

void
retry_leads_init()
{
	Leads::init("queen retry leads");
}

int32
retry_lead(Oid install_id, const MessageRow *row, int32 guess)
{
	const CacheKey key = cache_key(install_id, row);
	bool evicts = false;
	int32 lead = 0;

	if (!Leads::exists())
	{
		if (local_leads.find(local_id(key), key) == nullptr)
			local_leads.enter(local_id(key), key) = {guess};
		return local_leads.enter(local_id(key), key).jobs;
	}

	const auto read = [&](Leads::Entry &entry, uint64 serial) {
		if (evicts && serial != 0)
			entry.value = {guess};
		lead = entry.value.jobs;
	};

	evicts = !Leads::insert(
		key, [](const Lead &other) { return other.jobs; }, 0, read);
	if (evicts)
		Leads::insert(key, read);
	return lead;
}

void
retry_lead_add(Oid install_id, const MessageRow *row, int32 change)
{
	const CacheKey key = cache_key(install_id, row);
	const auto add = [&](Lead &lead) { lead.jobs = std::clamp(lead.jobs + change, 0, max_retry_lead); };

	if (Lead *own = Leads::exists() ? nullptr : local_leads.find(local_id(key), key))
		add(*own);
	/* each new job comes here, and mostly needs no lock */
	else if (const volatile Lead *seen = Leads::peek(key); seen != nullptr && (change > 0 || seen->jobs > 0))
		Leads::find(key, [&](Leads::Entry &entry) { add(entry.value); });
}

} // namespace queen
