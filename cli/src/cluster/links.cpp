/*
 * links.cpp: connections that another thread can break. See links.h.
 */
#include "cluster/links.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <condition_variable>
#include <thread>

namespace queen::cli
{

struct Links::Link
{
	~Link()
	{
		if (socket >= 0)
			::close(socket);
	}

	void
	hold(std::unique_ptr<Connection> made)
	{
		const std::lock_guard lock(mutex);

		socket = fcntl(PQsocket(made->get()), F_DUPFD_CLOEXEC, 0);
		if (socket < 0)
			throw ConnectionError("too many open files");
		connection = std::move(made);
		changed.notify_one();
	}

	void
	fail(const Error &cause, int direction = SHUT_RDWR)
	{
		const std::lock_guard lock(mutex);

		if (socket >= 0)
			shutdown(socket, direction);
		error = cause;
		changed.notify_one();
	}

	std::mutex mutex;
	std::condition_variable changed;
	std::unique_ptr<Connection> connection;
	std::optional<Error> error;
	int socket = -1; /* a copy, because libpq may close its own, whose number is then used again */
};

std::shared_ptr<Links::Link>
Links::add(int server)
{
	const std::lock_guard lock(mutex_);
	const auto link = std::make_shared<Link>();

	if (is_closed_)
		throw Interrupted();
	std::erase_if(links_, [](const auto &entry) { return entry.second.expired(); });
	links_.emplace(server, link);
	return link;
}

std::shared_ptr<Connection>
Links::connect(int server, const ConnectionOptions &options)
{
	const std::shared_ptr<Link> link = add(server);

	/* nothing interrupts libpq while it connects, so that is left to a thread that can be abandoned */
	std::thread attempt([link, options] {
		try
		{
			link->hold(std::make_unique<Connection>(options));
		}
		catch (const UpdateNeeded &error)
		{
			link->fail(Error(error.what(), error.hint, ExitStatus::no_connection));
		}
		catch (const std::exception &error)
		{
			link->fail(ConnectionError(error.what()));
		}
	});
	std::unique_lock lock(link->mutex);

	link->changed.wait(lock, [&] { return link->connection || link->error; });
	if (link->error)
	{
		has_abandoned_ = true;
		attempt.detach();
		throw Error(*link->error);
	}
	attempt.join();
	return {link, link->connection.get()};
}

std::shared_ptr<Connection>
Links::adopt(int server, std::unique_ptr<Connection> connection)
{
	const std::shared_ptr<Link> link = add(server);

	link->hold(std::move(connection));
	return {link, link->connection.get()};
}

bool
Links::has_abandoned_thread()
{
	return has_abandoned_;
}

void
Links::cut(int server)
{
	const std::lock_guard lock(mutex_);

	for (const auto &[number, weak] : links_)
		if (const auto link = weak.lock(); link && number == server)
			link->fail(ConnectionError("the server does not answer"));
}

void
Links::close()
{
	const std::lock_guard lock(mutex_);

	is_closed_ = true;
	/* an idle connection can still say goodbye, which keeps a complaint out of the server's log */
	for (const auto &[number, weak] : links_)
		if (const auto link = weak.lock())
			link->fail(Interrupted(), SHUT_RD);
}

} // namespace queen::cli
