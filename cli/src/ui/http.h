/*
 * http.h: an HTTP server whose clients cannot take more than their share of memory, time and threads.
 */
#ifndef QUEEN_CLI_UI_HTTP_H
#define QUEEN_CLI_UI_HTTP_H

#include "base/signals.h"
#include "ui/endpoint.h"
#include "ui/page.h"
#include "worker/system.h"

namespace queen::cli::ui
{

struct HttpRequest
{
	/* Empty if there is none. The name is in lower case. */
	std::string header(const std::string &name) const;

	std::string method;
	std::string target;
	std::map<std::string, std::string> headers; /* repeated ones are joined */
	std::string client;							/* its IP address */
	std::optional<unsigned> local_user;			/* who owns the client's socket, if that is on this machine */

	/*
	 * Call it once, and only for a client that is welcome. Change nothing before: the first call ends the answer, which
	 * starts again when the body has arrived. Throws Refusal.
	 */
	std::function<std::string(size_t most_bytes)> body;
};

/* A request is not served. */
class Refusal : public Error
{
  public:
	Refusal(int code, const std::string &message, std::string advice = {})
		: Error(message, std::move(advice)), http_status(code)
	{
	}

	int http_status;
};

class HttpServer
{
  public:
	using Answer = std::function<Response(const HttpRequest &)>;

	/* Port 0 is any free one. Throws Error. */
	HttpServer(const std::string &address, int port);

	int port() const;

	/* Until the descriptor is readable and the requests under way are answered. tidy is called every few seconds. */
	void serve(Answer answer, const std::function<void()> &tidy, int until = stop_descriptor());

  private:
	Descriptor listener_;
};

/* Throws Error, unless or_any_port lets it take a free port instead. */
std::unique_ptr<HttpServer> listen_at(const Endpoint &endpoint, bool or_any_port);

} // namespace queen::cli::ui

#endif
