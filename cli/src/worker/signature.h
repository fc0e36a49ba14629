/*
 * signature.h: the symmetric signatures of Standard Webhooks (www.standardwebhooks.com), base64 and UUIDs.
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

/* Empty if it is not base64. The padding may be missing. */
std::string from_base64(std::string text);

std::string random_uuid();

/* Version 8, from SHA-256. Endpoints store these, so the formula must never change. */
std::string uuid_of_digest(std::string_view text);

} // namespace queen::cli

#endif
