/*
 * signals.h: SIGINT and SIGTERM as requests to stop. A SIGINT after that ends the process at once.
 */
#ifndef QUEEN_CLI_BASE_SIGNALS_H
#define QUEEN_CLI_BASE_SIGNALS_H

#include <chrono>

namespace queen::cli
{

/* Call once, before any thread starts. A blocked system call then fails with EINTR. SIGPIPE is ignored. */
void catch_stop_signals();

/* Makes SIGHUP such a request too, unless it is ignored, as under nohup. */
void catch_hangup();

/* Makes SIGTSTP a request to take no more work, except at a terminal, where it is Ctrl-Z. */
void catch_quiet_signal();

bool stop_requested();
bool quiet_requested();

/* Throws Interrupted after a request. */
void check_for_stop();

/* For poll: they become readable with the request, and stay so. */
int stop_descriptor();
int quiet_descriptor();

/* Returns false if a request has cut the sleep short. */
bool sleep_unless_stopped(std::chrono::milliseconds time);

} // namespace queen::cli

#endif
