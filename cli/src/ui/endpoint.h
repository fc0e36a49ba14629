/*
 * endpoint.h: hosts and ports, as users and browsers write them.
 */
#ifndef QUEEN_CLI_UI_ENDPOINT_H
#define QUEEN_CLI_UI_ENDPOINT_H

#include <string>

namespace queen::cli::ui
{

struct Endpoint
{
	std::string host = "127.0.0.1";
	int port = 0;
};

/* Of the option --listen: a port, an address or both. Throws UsageError. */
Endpoint endpoint_of(const std::string &text, int default_port);

/* Such as http://[::1]:8432. */
std::string origin_of(const Endpoint &endpoint);

/* The host of "host:port" or "[host]:port", in lower case. */
std::string host_of(std::string_view authority);

bool is_ip_address(const std::string &host);
bool is_loopback(const std::string &host);

} // namespace queen::cli::ui

#endif
