/*
 * server.h: the PostgreSQL server of queen dev, which runs as long as the object lives.
 */
#ifndef QUEEN_CLI_DEV_SERVER_H
#define QUEEN_CLI_DEV_SERVER_H

#include "base/error.h"
#include "dev/child.h"
#include "dev/folder.h"

namespace queen::cli::dev
{

class Server
{
  public:
	/* Returns when it accepts connections. Port 0 is that of the last run, or the next free one. Throws Error. */
	Server(const Folder &folder, fs::path bindir, int port);
	~Server();

	/* The superuser's, with its password. */
	std::string url(const std::string &database) const;

	bool is_running();

	/* With the end of the log as its detail. */
	Error failure(const std::string &message) const;

  private:
	void create_data();
	bool start();

	const Folder &folder_;
	const fs::path bindir_;
	const fs::path log_path_;
	Descriptor log_;
	int port_;
	std::unique_ptr<Child> postmaster_;
};

} // namespace queen::cli::dev

#endif
