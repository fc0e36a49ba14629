/*
 * results.h: how a handler's answer becomes the result of its job.
 */
#ifndef QUEEN_CLI_WORKER_RESULTS_H
#define QUEEN_CLI_WORKER_RESULTS_H

#include "worker/lease.h"

namespace queen::cli
{

inline constexpr size_t longest_result = size_t{1} << 20;

/* A program's whole output if that is JSON, or else its last line, so that it can also log. */
std::string_view answer_in(std::string_view output);

/*
 * The verdict for an answer that cannot be the result. The work is done, so there is no retry: a job that others need
 * dies, since they would take null for its result, and any other completes.
 */
Verdict without_result(const Delivery &delivery, std::string_view fault);

Verdict completed_with(const Delivery &delivery, std::string_view answer, bool is_whole = true);

/* {"message": ..., "needs": ...} */
std::string with_needs(const Delivery &delivery);

} // namespace queen::cli

#endif
