/*
 * crew.cpp: the threads that run handlers. See crew.h.
 */
#include "worker/crew.h"

namespace queen::cli
{

namespace
{

Verdict
verdict_of(Handler &handler, const Lease &lease, const Bell &bell)
{
	if (Clock::now() >= lease.held_until.load())
		return {Verdict::unstarted, lease_ran_out};
	if (!lease.delivery.needs_error.empty())
		return {Verdict::failed, "could not read the results of the jobs that it needs: " + lease.delivery.needs_error};
	try
	{
		return handler.handle(lease, bell);
	}
	catch (const std::exception &error)
	{
		/* this machine is short of memory, processes or descriptors */
		return {Verdict::unanswered, error.what()};
	}
}

} // namespace

Crew::Crew(size_t size, const HandlerFactory &make_handler, const Bell &bell) : bell_(bell), members_(size)
{
	for (Member &member : members_)
		member.handler = make_handler();
}

Crew::~Crew()
{
	dismiss();
}

void
Crew::dismiss()
{
	{
		const std::lock_guard lock(mutex_);

		is_ending_ = true;
	}
	for (Member &member : members_)
	{
		if (member.lease != nullptr)
			member.lease->held_until = Clock::time_point();
		member.bell.ring();
		member.assigned.notify_one();
	}
	for (Member &member : members_)
		if (member.thread.joinable())
			member.thread.join();
	members_.clear();
}

size_t
Crew::busy() const
{
	return busy_;
}

void
Crew::start(Lease &lease)
{
	Member &member = *std::find_if(members_.begin(), members_.end(), [](Member &one) { return one.lease == nullptr; });

	if (!member.thread.joinable())
		member.thread = std::thread([this, &member] { serve(member); });
	{
		const std::lock_guard lock(mutex_);

		member.lease = &lease;
		member.is_done = false;
	}
	lease.bell = &member.bell;
	busy_++;
	member.assigned.notify_one();
}

std::vector<Lease *>
Crew::collect()
{
	const std::lock_guard lock(mutex_);
	std::vector<Lease *> done;

	for (Member &member : members_)
		if (member.lease != nullptr && member.is_done)
			done.push_back(std::exchange(member.lease, nullptr));
	for (Lease *lease : done)
		lease->bell = nullptr;
	busy_ -= done.size();
	return done;
}

void
Crew::interrupt(const char *reason)
{
	for (Member &member : members_)
		if (member.lease != nullptr)
		{
			member.lease->interrupt(reason);
			member.bell.ring();
		}
}

void
Crew::serve(Member &member)
{
	std::unique_lock lock(mutex_);

	for (;;)
	{
		member.assigned.wait(lock, [&] { return is_ending_ || (member.lease != nullptr && !member.is_done); });
		if (is_ending_)
			return;

		Lease &lease = *member.lease;
		const Clock::time_point start = Clock::now();

		lock.unlock();
		lease.verdict = verdict_of(*member.handler, lease, member.bell);
		lease.duration = Clock::now() - start;
		lock.lock();
		member.is_done = true;
		bell_.ring();
	}
}

} // namespace queen::cli
