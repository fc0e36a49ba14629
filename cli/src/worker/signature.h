/*
 * signature.h: the symmetric signatures of Standard Webhooks (www.standardwebhooks.com).
 */
#ifndef QUEEN_CLI_WORKER_SIGNATURE_H
#define QUEEN_CLI_WORKER_SIGNATURE_H

#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

/* Takes secrets in base64, each with or without "whsec_", separated by white space. Throws UsageError. */
std::vector<std::string> signing_keys(std::string_view secrets);

/* The value of the header webhook-signature, with a signature for each key. */
std::string signatures(const std::vector<std::string> &keys, const std::string &id, const std::string &timestamp,
					   const std::string &body);

std::string base64_of(std::string_view bytes);

} // namespace queen::cli

#endif
