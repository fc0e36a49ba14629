/*
 * witness.cpp: the process that vouches for a pooled worker. See witness.h.
 *
 * Its standard input has the worker's id, and the keywords and values of a connection, each with a zero byte after it and
 * one more at the end. It closes when the worker's process ends.
 */
#include "worker/witness.h"

#include <fcntl.h>
#include <poll.h>
#include <spawn.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <csignal>
#include <iostream>
#include <thread>

namespace queen::cli
{

Witness::Witness(std::string worker) : worker_(std::move(worker))
{
}

Witness::~Witness()
{
	end();
}

void
Witness::end()
{
	if (pid_ != 0 && kill(pid_, SIGKILL) == 0)
		TEMP_FAILURE_RETRY(waitpid(pid_, nullptr, 0));
	pid_ = 0;
}

void
Witness::start(const Connection &connection)
{
	char *const arguments[] = {const_cast<char *>("queen"), const_cast<char *>(argument), nullptr};
	std::string orders = worker_ + '\0';
	posix_spawn_file_actions_t files;
	posix_spawnattr_t attributes;
	int ends[2];

	if (const char *wish = std::getenv("QUEEN_WITNESS"); wish != nullptr && std::string_view(wish) == "off")
		return;
	if (Clock::now() < start_at_ || pipe2(ends, O_CLOEXEC) != 0)
		return;

	const Descriptor reader(ends[0]);

	end();
	start_at_ = Clock::now() + std::chrono::minutes(1);
	orders_.reset(ends[1]);
	for (const auto &[keyword, value] : connection.keywords())
		orders.append(keyword).append(1, '\0').append(value).append(1, '\0');
	orders += '\0';
	posix_spawn_file_actions_init(&files);
	posix_spawn_file_actions_adddup2(&files, reader.get(), STDIN_FILENO);
	/* what is meant for the worker's group must not hit it */
	posix_spawnattr_init(&attributes);
	posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID);
	if (posix_spawn(&pid_, "/proc/self/exe", &files, &attributes, arguments, environ) != 0)
		pid_ = 0;
	else if (write(orders_.get(), orders.data(), orders.size()) < 0)
		end();
	posix_spawnattr_destroy(&attributes);
	posix_spawn_file_actions_destroy(&files);
}

void
Witness::testify()
{
	std::vector<std::string> words;
	std::vector<const char *> lists[2]; /* keywords and values */
	PGconn *connection = nullptr;

	std::signal(SIGTERM, SIG_IGN);
	prctl(PR_SET_NAME, "queen witness");
	closefrom(STDOUT_FILENO);
	for (int i = 0; i < 2; i++)
		open("/dev/null", O_WRONLY);
	for (std::string word; std::getline(std::cin, word, '\0') && !word.empty();)
		words.push_back(word);
	if (words.size() < 3)
		_exit(2);
	for (size_t i = 1; i < words.size(); i++)
		lists[(i - 1) % 2].push_back(words[i].c_str());
	for (std::vector<const char *> &list : lists)
		list.push_back(nullptr);
	for (bool has_died = false;;)
	{
		const char *const values[] = {words[0].c_str(), has_died ? R"({"witness":"gone"})" : R"({"witness":"alive"})"};
		pollfd input = {STDIN_FILENO, POLLIN, 0};

		/* if the pooler hangs, the worker starts another witness when that is over */
		alarm(40);
		if (PQstatus(connection) != CONNECTION_OK)
		{
			PQfinish(connection);
			connection = PQconnectdbParams(lists[0].data(), lists[1].data(), 0);
		}
		PQclear(PQexecParams(connection, "SELECT queen.worker_report($1, NULL, $2)", 2, nullptr, values, nullptr,
							 nullptr, 0));
		if (has_died)
			_exit(0);
		has_died = poll(&input, 1, 1000) > 0;
		/* the worker's last call comes first */
		std::this_thread::sleep_for(Milliseconds(has_died ? 250 : 0));
	}
}

} // namespace queen::cli
