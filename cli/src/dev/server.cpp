/*
 * server.cpp: the PostgreSQL server of queen dev. See server.h.
 *
 * It has no Unix socket: not every driver can use one, and its path would limit that of the folder to about 90 bytes.
 */
#include "dev/server.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <sys/stat.h>

#include <cstring>

#include <fmt/format.h>

#include "base/signals.h"
#include "base/text.h"
#include "output/terminal.h"
#include "ui/sessions.h"
#include "ui/url.h"

namespace queen::cli::dev
{

namespace
{

/* Clear of Debian's clusters, which count from 5432, and of the ports of outgoing connections. */
constexpr int first_port = 7432;

/* Why the server could not listen there, as an errno; 0 if it could. */
int
port_error(int port)
{
	const Descriptor probe(checked(socket(AF_INET, SOCK_STREAM, 0), "could not create a socket"));
	const sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
	const int on = 1;

	setsockopt(probe.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
	return bind(probe.get(), reinterpret_cast<const sockaddr *>(&address), sizeof(address)) == 0 ? 0 : errno;
}

/*
 * PostgreSQL takes any process of this user with the id in postmaster.pid for its server. After a reboot, or in a new
 * container, that is often another program. A server that was started by hand is told by its working directory.
 */
void
remove_stale_pid_file(const fs::path &data)
{
	const fs::path pid_file = data / "postmaster.pid";
	const std::string directory = fmt::format("/proc/{}/cwd", first_line_of(pid_file));
	struct stat theirs = {};
	struct stat ours = {};

	if (stat(directory.c_str(), &theirs) == 0 && stat(data.c_str(), &ours) == 0 &&
		(theirs.st_dev != ours.st_dev || theirs.st_ino != ours.st_ino))
		fs::remove(pid_file);
}

} // namespace

Server::Server(const Folder &folder, fs::path bindir, int port)
	: folder_(folder), bindir_(std::move(bindir)), log_path_(folder.path / "server.log"), port_(port)
{
	const int last = parsed<std::uint16_t>(first_line_of(folder.path / "port")).value_or(0);

	if (fs::exists(log_path_))
		fs::rename(log_path_, folder.path / "server.log.old");
	log_.reset(checked(open(log_path_.c_str(), O_WRONLY | O_CREAT | O_APPEND, 0600), "could not create the log"));
	if (!fs::exists(folder.path / "data"))
		create_data();
	/* PostgreSQL refuses what "chmod -R" on the project leaves */
	fs::permissions(folder.path / "data", fs::perms::group_write | fs::perms::others_all, fs::perm_options::remove);
	remove_stale_pid_file(folder.path / "data");
	if (port == 0)
		port_ = last != 0 ? last : first_port;
	for (;; port_++)
	{
		int error = port_error(port_);

		if (error == 0)
		{
			if (start())
				break;
			error = port_error(port_); /* another program may have been quicker */
		}
		if (error == 0)
			throw failure("the server did not start");
		if (port != 0 || error != EADDRINUSE || port_ == UINT16_MAX)
			throw Error(fmt::format("could not listen on 127.0.0.1, port {}: {}", port_, std::strerror(error)),
						"Choose another port with --port.");
	}
	if (port == 0 && last != 0 && port_ != last)
		note(fmt::format("queen: warning: port {} is taken, so the URL now has port {}", last, port_));
	if (port_ != last)
		folder.write("port", std::to_string(port_));
}

Server::~Server()
{
	unlinkat(folder_.descriptor(), "url", 0);
}

/* Under another name, so that a run that is killed leaves no half of a data directory. */
void
Server::create_data()
{
	const fs::path draft = folder_.path / "data.new";

	note(fmt::format("queen: creating a server in \"{}\"", folder_.path.native()));
	fs::remove_all(draft);
	if (first_line_of(folder_.path / "password").empty())
		folder_.write("password", ui::new_secret());
	if (!Child({bindir_ / "initdb", "--pgdata=data.new", "--username=postgres", "--pwfile=password",
				"--auth=scram-sha-256", "--encoding=UTF8", "--locale=C.UTF-8", "--no-instructions"},
			   log_.get(), folder_.descriptor())
			 .succeeds())
		throw failure("could not create the server's data");

	/* not on the command line, so that users can add libraries */
	const Descriptor settings(open((draft / "postgresql.conf").c_str(), O_WRONLY | O_APPEND | O_SYNC));

	checked(dprintf(settings.get(), "shared_preload_libraries = 'queen'\n"), "could not write postgresql.conf");
	fs::rename(draft, folder_.path / "data");
	checked(fsync(folder_.descriptor()), "could not write to the folder");
}

/* Reads postmaster.pid, as pg_ctl does: until the server is ready, the port may be somebody else's. */
bool
Server::start()
{
	constexpr size_t status_line = 7;
	const fs::path pid_file = folder_.path / "data/postmaster.pid";
	std::error_code missing;
	/* in a container, the file that a crash has left may have the new server's process id */
	const fs::file_time_type stale = fs::last_write_time(pid_file, missing);

	postmaster_ = std::make_unique<Child>(std::vector<std::string>{bindir_ / "postgres", "-D", "data", "-h",
																   "127.0.0.1", "-p", std::to_string(port_), "-k", ""},
										  log_.get(), folder_.descriptor());
	while (is_running())
	{
		const bool is_new = fs::last_write_time(pid_file, missing) != stale;
		const std::vector<std::string> lines = lines_of(pid_file);

		if (is_new && lines.size() > status_line && lines[0] == std::to_string(postmaster_->pid()) &&
			lines[status_line].starts_with("ready"))
			return true;
		if (!sleep_unless_stopped(Milliseconds(20)))
			throw Interrupted();
	}
	return false;
}

std::string
Server::url(const std::string &database) const
{
	return fmt::format("postgresql://postgres:{}@127.0.0.1:{}/{}",
					   ui::percent_encoded(first_line_of(folder_.path / "password")), port_,
					   ui::percent_encoded(database));
}

bool
Server::is_running()
{
	return postmaster_->is_running();
}

Error
Server::failure(const std::string &message) const
{
	constexpr size_t shown_lines = 5;
	const std::vector<std::string> lines = lines_of(log_path_);
	Error error(message, fmt::format("The whole log is in \"{}\".", log_path_.native()));

	for (size_t i = lines.size() - std::min(lines.size(), shown_lines); i < lines.size(); i++)
		(error.detail += error.detail.empty() ? "The log ends with:\n" : "\n") += lines[i];
	return error;
}

} // namespace queen::cli::dev
