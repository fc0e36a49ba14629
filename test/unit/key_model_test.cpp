/*
 * key_model_test.cpp: a seeded model of the protocol of dedup keys (src/log/push/README.md), around the real summaries
 * and runs. Transactions, the cleanup, evictions and crashes interleave step by step, and the history is then checked.
 */
// tier: long
#include <algorithm>
#include <cstring>
#include <list>
#include <map>
#include <optional>
#include <random>
#include <set>
#include <vector>

#include <gtest/gtest.h>

#include "core/key_hash.h"
#include "core/key_summary.h"

using namespace queen::core;

namespace
{

/* A part of the protocol that is left out, to show that the checker notices. */
enum class Without
{
	nothing,
	lock,
	note_of_rows,
	rows_at_creation,
	running_runs,
	forgotten,
	scan_of_rest,
};

enum class Fate
{
	running,
	committed,
	aborted,
};

constexpr int partition_count = 2;

Uuid
hash_of(int key)
{
	return key_hash({(const std::uint8_t *) &key, sizeof(key)});
}

Uuid
id_of(std::size_t message)
{
	Uuid id = {};

	std::memcpy(id.bytes + 8, &message, sizeof(message));
	return id;
}

std::size_t
message_of(const Uuid &id)
{
	std::size_t message;

	std::memcpy(&message, id.bytes + 8, sizeof(message));
	return message;
}

/* A push, and what became of it. */
struct Message
{
	std::size_t transaction;
	int partition;
	int key;
	bool stored = false;
	std::optional<std::size_t> duplicate_of = {};
	Micros at = 0;		/* the time that was read under the lock */
	Micros decided = 0; /* some steps later */
	Micros window = 0;
	Micros cleaned = INT64_MAX;
};

struct Run
{
	std::size_t transaction;
	Micros at;
	EncodedRun encoded;

	RunView
	view() const
	{
		RunView run;

		EXPECT_TRUE(run_open(encoded.least_id, {encoded.blob, encoded.size}, &run));
		return run;
	}
};

struct Partition
{
	std::map<std::uint64_t, Run> runs;
	std::map<int, std::vector<std::size_t>> rows; /* the versions of each key's row */
	std::set<std::size_t> shared;
	std::optional<std::size_t> exclusive;

	/* in shared memory */
	KeySummary *summary = nullptr;
	bool complete = false;
	Micros rows_until = long_ago;
};

struct Session
{
	enum Step
	{
		lock,
		catch_up,
		find,
		add_run,
		insert_run,
		take_row,
		wait,
	};

	std::size_t transaction;
	std::list<std::vector<std::size_t>> chunks; /* in the order of partitions and keys */
	Micros window;
	Step step = lock;
	bool as_run = true;
	Micros now = 0;
	std::size_t awaited = 0;
	std::uint64_t number = 0;
	EncodedRun encoded = {};
};

struct Totals
{
	int in_runs, in_rows, duplicates, waits, scans, unpacked, full;
};

class Model
{
  public:
	Model(unsigned seed, Without without, Totals *totals) : random_(seed), without_(without), totals_(totals)
	{
		restart();
	}

	/* Returns what is wrong with the history, or null. */
	const char *
	run()
	{
		for (int step = 0; step < 4000; step++)
		{
			now_++;
			if (sessions_.size() < 4 && one_in(6))
				begin();
			else if (one_in(12))
				disturb();
			else if (!sessions_.empty())
				advance(std::next(sessions_.begin(), below(int(sessions_.size()))));
		}
		for (int round = 0; !sessions_.empty(); round++, now_++)
			if (round < 100000)
				advance(std::next(sessions_.begin(), below(int(sessions_.size()))));
			else
				return "deadlock";
		for (Partition &partition : partitions_)
			evict(partition);
		return pool_->free_pages != pool_->pages ? "leak" : check();
	}

  private:
	std::mt19937 random_;
	Without without_;
	Totals *totals_;
	Micros now_ = 0;
	Micros window_ = 300;
	alignas(64) std::uint8_t memory_[33 * key_page_size];
	KeyPool *pool_ = nullptr;
	Partition partitions_[partition_count];
	std::vector<Fate> fates_;
	std::vector<Message> messages_;
	std::list<Session> sessions_;

	int
	below(int n)
	{
		return int(random_() % unsigned(n));
	}

	bool
	one_in(int n)
	{
		return below(n) == 0;
	}

	Fate
	fate_of(std::size_t message) const
	{
		return fates_[messages_[message].transaction];
	}

	/* A crash, or a failover to a server with other settings. */
	void
	restart()
	{
		while (!sessions_.empty())
			end(sessions_.begin(), Fate::aborted);
		std::memset(memory_, 0xa5, sizeof(memory_));
		pool_ = key_pool_create(memory_, std::uint32_t(below(one_in(2) ? 6 : 32)), 0x9e3779b97f4a7c15 + random_());
		for (Partition &partition : partitions_)
			partition.summary = nullptr;
	}

	void
	begin()
	{
		Session session = {fates_.size(), {}, window_};

		fates_.push_back(Fate::running);
		for (int partition = 0; partition < partition_count; partition++)
		{
			std::set<int> keys;

			for (int n = below(one_in(8) ? 150 : 5); n > 0; n--)
				keys.insert(below(one_in(2) ? 20 : 2000));
			for (const int key : keys)
			{
				if (key == *keys.begin() || one_in(60))
					session.chunks.emplace_back();
				session.chunks.back().push_back(messages_.size());
				messages_.push_back({session.transaction, partition, key});
			}
		}
		sessions_.push_back(session);
	}

	void
	unlock(std::size_t transaction)
	{
		for (Partition &partition : partitions_)
		{
			partition.shared.erase(transaction);
			if (partition.exclusive == transaction)
				partition.exclusive.reset();
		}
	}

	void
	end(std::list<Session>::iterator session, Fate fate)
	{
		fates_[session->transaction] = fate;
		unlock(session->transaction);
		for (Partition &partition : partitions_)
		{
			std::erase_if(partition.runs, [&](auto &run) { return fates_[run.second.transaction] == Fate::aborted; });
			for (auto &[key, versions] : partition.rows)
				std::erase_if(versions, [&](std::size_t message) { return fate_of(message) == Fate::aborted; });
		}
		sessions_.erase(session);
	}

	void
	evict(Partition &partition)
	{
		if (partition.summary != nullptr)
			summary_destroy(pool_, partition.summary);
		partition.summary = nullptr;
	}

	void
	disturb()
	{
		Partition &partition = partitions_[below(partition_count)];
		const int what = below(100);

		if (what < 2)
			restart();
		else if (what < 6)
			evict(partition);
		else if (what < 10)
			window_ = 20 << below(7);
		else if (what < 20 && !sessions_.empty())
			end(std::next(sessions_.begin(), below(int(sessions_.size()))), Fate::aborted);
		else if (what < 50 && partition.summary != nullptr)
			summary_expire(pool_, partition.summary, now_ - window_);
		else if (what < 55)
			clean(partition);
		else if (what < 60)
			unpack(partition);
	}

	void
	clean(Partition &partition)
	{
		const auto is_old = [&](std::size_t message) {
			return fate_of(message) == Fate::committed && messages_[message].at < now_ - window_;
		};

		std::erase_if(partition.runs, [&](auto &run) { return is_old(message_of(run.second.view().message_id(0))); });
		for (auto &[key, versions] : partition.rows)
			if (std::ranges::all_of(versions, is_old))
				versions.clear();
		for (std::size_t message = 0; message < messages_.size(); message++)
			if (&partitions_[messages_[message].partition] == &partition && is_old(message))
				messages_[message].cleaned = std::min(messages_[message].cleaned, now_);
	}

	/* Replace the newest run with a row for each key, unless a running transaction has one of them. */
	void
	unpack(Partition &partition)
	{
		if (partition.exclusive || partition.runs.empty() ||
			fates_[partition.runs.rbegin()->second.transaction] != Fate::committed)
			return;

		const RunView run = partition.runs.rbegin()->second.view();

		partition.rows_until = now_;
		for (std::size_t i = 0; i < run.count; i++)
		{
			const std::size_t message = message_of(run.message_id(i));
			std::vector<std::size_t> &versions = partition.rows[messages_[message].key];

			if (!versions.empty() && fate_of(versions.back()) == Fate::running)
				return;
			if (!versions.empty() && messages_[versions.back()].at >= messages_[message].at)
				continue;
			versions.push_back(message);
		}
		partition.runs.erase(partition.runs.rbegin()->first);
		totals_->unpacked++;
	}

	bool
	add(Partition &partition, std::uint64_t number, const RunView &run, Micros at, Micros window)
	{
		summary_expire(pool_, partition.summary, now_ - window);
		if (!summary_fits(*partition.summary, number, run.count, at, window) &&
			!summary_grow(pool_, partition.summary, number, at, window))
		{
			totals_->full++;
			return false;
		}
		summary_add(*pool_, partition.summary, number, run, at);
		return true;
	}

	bool
	covers(const Partition &partition, Micros window) const
	{
		return partition.summary != nullptr &&
			   (partition.summary->forgotten <= now_ - window || without_ == Without::forgotten);
	}

	/* Tell the summary of one more run. Returns false if there is no room. */
	bool
	catch_up(Partition &partition, Micros window)
	{
		if (!covers(partition, window))
		{
			const bool has_rows = std::ranges::any_of(partition.rows, [](auto &row) { return !row.second.empty(); });

			evict(partition);
			partition.summary = summary_create(pool_);
			partition.complete = false;
			partition.rows_until = has_rows && without_ != Without::rows_at_creation ? now_ : long_ago;
			return partition.summary != nullptr;
		}

		const auto next = partition.runs.lower_bound(partition.summary->next_run);

		if (next == partition.runs.end())
			return partition.complete = true;
		if (next->second.at <= now_ - window)
			partition.summary->forgotten = std::max(partition.summary->forgotten, next->second.at);
		else if (!add(partition, next->first, next->second.view(), next->second.at, window))
			return false;
		partition.summary->next_run = next->first + 1;
		return true;
	}

	/* Compare a message with an earlier one of its key. Returns false if the session must wait for that one. */
	bool
	meet(Session &session, std::size_t message, std::size_t earlier)
	{
		if (fate_of(earlier) == Fate::running)
		{
			unlock(session.transaction);
			session.awaited = messages_[earlier].transaction;
			session.step = Session::wait;
			totals_->waits++;
			return false;
		}
		if (messages_[earlier].at > session.now - session.window)
			decide(session, message).duplicate_of = earlier;
		return true;
	}

	Message &
	decide(const Session &session, std::size_t message)
	{
		messages_[message].at = session.now;
		messages_[message].decided = now_;
		messages_[message].window = session.window;
		return messages_[message];
	}

	bool
	find(Session &session, Partition &partition, std::size_t message)
	{
		const Uuid hash = hash_of(messages_[message].key);
		const bool covered = covers(partition, session.window);
		const std::vector<std::size_t> &versions = partition.rows[messages_[message].key];
		std::set<std::uint64_t> numbers;

		if (covered)
			summary_find(
				*pool_, *partition.summary, hash, now_ - session.window,
				[](std::uint64_t run, void *arg) { ((std::set<std::uint64_t> *) arg)->insert(run); }, &numbers);
		if ((!covered || !partition.complete) && without_ != Without::scan_of_rest)
			for (auto run = partition.runs.lower_bound(covered ? partition.summary->next_run : 0);
				 run != partition.runs.end(); run++, totals_->scans++)
				numbers.insert(run->first);
		for (const std::uint64_t number : numbers)
		{
			const auto run = partition.runs.find(number);

			if (run == partition.runs.end() ||
				(without_ == Without::running_runs && fates_[run->second.transaction] == Fate::running))
				continue;

			const RunView view = run->second.view();
			const std::size_t at = view.find(hash);

			if (at < view.count && !meet(session, message, message_of(view.message_id(at))))
				return false;
		}
		if (session.as_run && !versions.empty() && (!covered || partition.rows_until > now_ - session.window))
			return meet(session, message, versions.back());
		return true;
	}

	void
	fall_back(Session &session)
	{
		unlock(session.transaction);
		session.as_run = false;
		session.step = Session::lock;
	}

	void
	advance(std::list<Session>::iterator at)
	{
		Session &session = *at;

		if (session.chunks.empty())
			return end(at, one_in(8) ? Fate::aborted : Fate::committed);

		std::vector<std::size_t> &chunk = session.chunks.front();
		Partition &partition = partitions_[messages_[chunk[0]].partition];

		step(session, partition, chunk);
		std::erase_if(chunk, [&](std::size_t m) { return messages_[m].stored || messages_[m].duplicate_of; });
		if (chunk.empty())
		{
			unlock(session.transaction);
			session.chunks.pop_front();
			session.step = Session::lock;
			session.as_run = !one_in(10);
		}
	}

	void
	step(Session &session, Partition &partition, const std::vector<std::size_t> &chunk)
	{
		std::vector<RunKey> keys;
		Run run = {session.transaction, session.now, session.encoded};

		switch (session.step)
		{
			case Session::wait:
				if (fates_[session.awaited] != Fate::running)
					session.step = Session::lock;
				break;
			case Session::lock:
				if (without_ != Without::lock && (partition.exclusive || (session.as_run && !partition.shared.empty())))
					break;
				if (session.as_run)
					partition.exclusive = session.transaction;
				else
					partition.shared.insert(session.transaction);
				session.step = session.as_run ? Session::catch_up : Session::find;
				break;
			case Session::catch_up:
				if (covers(partition, session.window) && partition.complete)
					session.step = Session::find;
				else if (!catch_up(partition, session.window))
					fall_back(session);
				else if (one_in(5))
				{
					unlock(session.transaction);
					session.step = Session::lock;
				}
				break;
			case Session::find:
				session.now = now_;
				session.step = session.as_run ? Session::add_run : Session::take_row;
				if (std::ranges::all_of(chunk, [&](std::size_t m) { return find(session, partition, m); }) &&
					!session.as_run && without_ != Without::note_of_rows)
					partition.rows_until = now_;
				break;
			case Session::add_run:
				for (const std::size_t message : chunk)
					keys.push_back({hash_of(messages_[message].key), id_of(message)});
				run_encode(keys, &run.encoded);
				if (partition.summary == nullptr || !partition.complete ||
					!add(partition, partition.summary->next_run, run.view(), session.now, session.window))
					return fall_back(session);
				session.encoded = run.encoded;
				session.number = partition.summary->next_run++;
				session.step = Session::insert_run;
				break;
			case Session::insert_run:
				EXPECT_TRUE(partition.runs.emplace(session.number, run).second || without_ != Without::nothing);
				for (std::size_t i = 0; i < run.encoded.count; i++, totals_->in_runs++)
					decide(session, chunk[i]).stored = true;
				session.step = Session::add_run;
				break;
			case Session::take_row:
				for (const std::size_t message : std::span(chunk).first(std::min<std::size_t>(chunk.size(), 8)))
				{
					std::vector<std::size_t> &versions = partition.rows[messages_[message].key];

					if (!versions.empty() && !meet(session, message, versions.back()))
						break;
					if (messages_[message].duplicate_of)
						continue;
					versions.push_back(message);
					decide(session, message).stored = true;
					totals_->in_rows++;
				}
				break;
		}
	}

	/* Uses only the history: none of the tables, and nothing of shared memory. */
	const char *
	check() const
	{
		std::map<std::pair<int, int>, std::vector<const Message *>> stored;

		for (const Message &message : messages_)
		{
			if (fates_[message.transaction] != Fate::committed)
				continue;
			if (message.stored)
			{
				stored[{message.partition, message.key}].push_back(&message);
				continue;
			}

			const Message &owner = messages_[message.duplicate_of.value()];

			totals_->duplicates++;
			if (!owner.stored || fates_[owner.transaction] != Fate::committed || owner.key != message.key ||
				owner.partition != message.partition || owner.at <= message.at - message.window)
				return "loss";
		}
		for (auto &[key, pushes] : stored)
		{
			const auto is_free = [&](const Message *a, const Message *b) {
				return a->at <= b->at - b->window || a->cleaned <= b->decided;
			};

			std::ranges::sort(pushes, {}, &Message::at);
			for (std::size_t i = 1; i < pushes.size(); i++)
				if (!is_free(pushes[i - 1], pushes[i]))
					return "duplicate";
		}
		return nullptr;
	}
};

TEST(KeyModel, NoDuplicateWithinTheWindowAndNoLoss)
{
	Totals totals = {};

	for (unsigned seed = 0; seed < 150; seed++)
		ASSERT_STREQ(Model(seed, Without::nothing, &totals).run(), nullptr) << "seed " << seed;
	for (const int count :
		 {totals.in_runs, totals.in_rows, totals.duplicates, totals.waits, totals.scans, totals.unpacked, totals.full})
		EXPECT_GT(count, 200);
}

TEST(KeyModel, EachPartOfTheProtocolIsNeeded)
{
	for (const Without without : {Without::lock, Without::note_of_rows, Without::rows_at_creation,
								  Without::running_runs, Without::forgotten, Without::scan_of_rest})
	{
		Totals totals = {};
		const char *fault = nullptr;

		for (unsigned seed = 0; seed < 150 && fault == nullptr; seed++)
			fault = Model(seed, without, &totals).run();
		EXPECT_STREQ(fault, "duplicate") << "part " << int(without);
	}
}

} // namespace
