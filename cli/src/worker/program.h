/*
 * program.h: a handler that runs a program for each message.
 */
#ifndef QUEEN_CLI_WORKER_PROGRAM_H
#define QUEEN_CLI_WORKER_PROGRAM_H

#include "worker/log.h"
#include "worker/lease.h"

namespace queen::cli
{

/* A program has so long between SIGTERM and SIGKILL. */
inline constexpr std::chrono::seconds kill_delay(3);

/* Throws if there is no such program. Call it before any thread starts. */
HandlerFactory program_handlers(std::vector<std::string> words, Log &log);

} // namespace queen::cli

#endif
