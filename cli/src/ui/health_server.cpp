/*
 * health_server.cpp: the health check of queen work. See health_server.h.
 */
#include "ui/health_server.h"

#include "ui/endpoint.h"

namespace queen::cli::ui
{

namespace
{

HttpServer
listen_for_probes(const std::string &address)
{
	/* an orchestrator asks from outside the container */
	const size_t start = address.starts_with(':') ? 1 : 0;
	const bool is_port = address.find_first_not_of("0123456789", start) == std::string::npos;

	try
	{
		const Endpoint endpoint = endpoint_of(is_port ? "0.0.0.0:" + address.substr(start) : address, -1);

		return {endpoint.host, endpoint.port};
	}
	catch (const UsageError &)
	{
		throw UsageError("invalid value \"" + address + "\" for QUEEN_HEALTH",
						 "It must be a port, or an address and a port, such as 8080 or 127.0.0.1:8080.");
	}
	catch (Error &error)
	{
		error.hint = "Choose another address or port in QUEEN_HEALTH.";
		throw;
	}
}

Response
answer_probe(const HttpRequest &request, const Health &health)
{
	const std::string path = request.target.substr(0, request.target.find('?'));
	const char *trouble = path == "/live" ? health.why_not_live() : health.why_not_ready();

	if (path != "/live" && path != "/ready")
		return {404, {}, "text/plain", "ask for /live or /ready\n"};
	return {trouble != nullptr ? 503 : 200, {}, "text/plain", std::string(trouble != nullptr ? trouble : "ok") + "\n"};
}

} // namespace

HealthServer::HealthServer(const std::string &address, const Health &health)
	: server_(listen_for_probes(address)), thread_([this, &health] {
		  server_.serve([&](const HttpRequest &request) { return answer_probe(request, health); }, [] {}, done_.get());
	  })
{
}

HealthServer::~HealthServer()
{
	done_.ring();
	thread_.join();
}

} // namespace queen::cli::ui
