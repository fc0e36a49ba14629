/*
 * main.cpp: bench-client add|consume|founding|steady NAME=VALUE…, for the server that libpq's variables name.
 */
#include <cstdio>
#include <cstdlib>
#include <thread>

#include "client.h"

namespace queen::bench
{

static std::map<std::string, std::string> settings;

const std::string &
setting(const std::string &name)
{
	if (!settings.contains(name))
		throw std::runtime_error("the argument " + name + "=… is missing");
	return settings.at(name);
}

long
number(const std::string &name)
{
	return std::stol(setting(name));
}

static void
or_exit(const std::function<void()> &work)
{
	try
	{
		work();
	}
	catch (const std::exception &error)
	{
		std::fprintf(stderr, "bench-client: %s\n", error.what());
		std::_Exit(1);
	}
}

void
in_threads(long count, const std::function<void(long)> &work)
{
	std::vector<std::jthread> threads;

	for (long n = 0; n < count; n++)
		threads.emplace_back(or_exit, [&work, n] { work(n); });
}

static void
run(const std::vector<std::string> &arguments)
{
	const std::string mode = arguments.empty() ? "" : arguments.front();

	for (const std::string &argument : arguments)
		if (const std::size_t equals = argument.find('='); equals != std::string::npos)
			settings[argument.substr(0, equals)] = argument.substr(equals + 1);
	if (mode == "add" || mode == "consume")
		run_side(mode == "add");
	else if (mode == "founding")
		run_founding();
	else if (mode == "steady")
		run_steady();
	else
		throw std::runtime_error("usage: bench-client add|consume|founding|steady NAME=VALUE…");
}

} // namespace queen::bench

int
main(int argc, char **argv)
{
	queen::bench::or_exit([&] { queen::bench::run({argv + 1, argv + argc}); });
}
