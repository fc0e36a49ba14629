/*
 * health_server.h: answers /live and /ready for queen work, also while it stops.
 */
#ifndef QUEEN_CLI_UI_HEALTH_SERVER_H
#define QUEEN_CLI_UI_HEALTH_SERVER_H

#include <thread>

#include "ui/http.h"
#include "worker/health.h"

namespace queen::cli::ui
{

class HealthServer
{
  public:
	/* The address is the value of QUEEN_HEALTH. Throws UsageError or Error. */
	HealthServer(const std::string &address, const Health &health);
	~HealthServer();

  private:
	const Bell done_;
	HttpServer server_;
	std::thread thread_;
};

} // namespace queen::cli::ui

#endif
