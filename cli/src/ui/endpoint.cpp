/*
 * endpoint.cpp: hosts and ports. See endpoint.h.
 */
#include "ui/endpoint.h"

#include <arpa/inet.h>

#include <algorithm>
#include <charconv>

#include "base/error.h"
#include "base/text.h"

namespace queen::cli::ui
{

Endpoint
endpoint_of(const std::string &text, int default_port)
{
	const bool is_port = text.find_first_not_of("0123456789") == std::string::npos;
	const size_t colon = text.find(':', text.starts_with('[') ? text.find(']') : 0);
	const std::string port = is_port					  ? text
							 : colon != std::string::npos ? text.substr(colon + 1)
														  : std::to_string(default_port);
	Endpoint endpoint;
	const auto [end, error] = std::from_chars(port.data(), port.data() + port.size(), endpoint.port);

	/* "localhost" has two addresses, and another user could listen on the second */
	if (!is_port && host_of(text) != "localhost")
		endpoint.host = host_of(text);
	if (error != std::errc() || *end != '\0' || endpoint.port < 0 || endpoint.port > 65535 || endpoint.host.empty())
		throw UsageError("invalid value \"" + text + "\" for option --listen",
						 "It must be a port, an address or both, such as 8432, 0.0.0.0:8432 or [::1]:8432.");
	return endpoint;
}

std::string
origin_of(const Endpoint &endpoint)
{
	const std::string host = endpoint.host.find(':') != std::string::npos ? "[" + endpoint.host + "]" : endpoint.host;

	return "http://" + host + ":" + std::to_string(endpoint.port);
}

bool
is_ip_address(const std::string &host)
{
	in6_addr ignored;

	return inet_pton(AF_INET, host.c_str(), &ignored) == 1 || inet_pton(AF_INET6, host.c_str(), &ignored) == 1;
}

std::string
host_of(std::string_view authority)
{
	return lower_case(authority.starts_with('[') ? authority.substr(1, authority.find(']') - 1)
												 : authority.substr(0, authority.find(':')));
}

bool
is_loopback(const std::string &host)
{
	return host == "localhost" || host == "::1" || (host.starts_with("127.") && is_ip_address(host));
}

} // namespace queen::cli::ui
