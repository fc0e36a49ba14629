/*
 * http.cpp: an HTTP server with limits. See http.h.
 *
 * libmicrohttpd gives each connection a thread, and we answer one request on it. The library's own time limit starts
 * again with each byte, and it turns new clients away while silent ones hold their places, so Clients keeps the time.
 */
#include "ui/http.h"

#include <microhttpd.h>
#include <netdb.h>
#include <poll.h>

#include <atomic>
#include <charconv>
#include <cstring>
#include <future>
#include <thread>

#include <fmt/format.h>

#include "base/text.h"
#include "output/terminal.h"
#include "ui/peer.h"

namespace queen::cli::ui
{

namespace
{

using namespace std::chrono_literals;

constexpr size_t most_clients = 128;
constexpr size_t most_target_bytes = 8 * 1024;
constexpr size_t most_head_bytes = 32 * 1024;
constexpr size_t buffer_bytes = 2 * most_head_bytes; /* the library also keeps an index of the head there */
constexpr auto head_time = 10s;
constexpr auto body_time = 60s;
constexpr auto write_time = 30s; /* for each piece of a response */
constexpr auto linger_time = 2s;
constexpr auto grace_time = 500ms; /* before a client may have to make room for another */

/* Markup that got past the escaping could run no script, load nothing and send no form elsewhere. */
const std::map<std::string, std::string> safety_headers = {
	{"Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
								"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"},
	{"Cross-Origin-Opener-Policy", "same-origin"},
	{"Cross-Origin-Resource-Policy", "same-origin"},
	{"Referrer-Policy", "same-origin"}, /* with no-referrer, our own forms would have the Origin "null" */
	{"X-Content-Type-Options", "nosniff"},
	{"X-Frame-Options", "DENY"},
};

struct Client
{
	/* From now on we wait for the client, but only so long. */
	void
	expect_within(Clock::duration time)
	{
		awaited_since = Clock::now();
		deadline = Clock::now() + time;
	}

	void
	keep_waiting()
	{
		awaited_since = deadline = never;
	}

	/* A download is reset, because to a client of HTTP/1.0, such as nginx, a closed one would look complete. */
	void
	drop()
	{
		const sockaddr nowhere = {AF_UNSPEC};

		if (!is_downloading || connect(socket, &nowhere, sizeof(nowhere)) != 0)
			shutdown(socket, SHUT_RDWR);
		is_done = true;
	}

	const Clock::time_point accepted = Clock::now();
	int socket = -1;
	std::string target;
	OptionalText body; /* once it is asked for */
	std::atomic<Clock::time_point> awaited_since = never;
	std::atomic<Clock::time_point> deadline = never;
	std::atomic<bool> is_downloading = false;
	std::atomic<bool> is_done = false;
};

class Clients
{
  public:
	static void
	on_connection(void *self, MHD_Connection *connection, void **context, MHD_ConnectionNotificationCode event)
	{
		Clients &clients = *static_cast<Clients *>(self);
		const int socket = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
		const std::lock_guard lock(clients.mutex_);

		clients.by_socket_.erase(socket);
		if (event == MHD_CONNECTION_NOTIFY_STARTED)
		{
			Client &client = clients.by_socket_[socket];

			client.socket = socket;
			client.expect_within(head_time);
			*context = &client;
		}
	}

	static MHD_Result
	on_accept(void *self, const sockaddr *, socklen_t)
	{
		static_cast<Clients *>(self)->reduce_to(most_clients - 1);
		return MHD_YES;
	}

	/* Wait until no more than so many are left. */
	void
	reduce_to(size_t most)
	{
		while (drop_late(most) > most)
			std::this_thread::sleep_for(1ms);
	}

	/* Drop those past their deadlines, and the slowest if there are too many. Returns how many there were. */
	size_t
	drop_late(size_t most = most_clients)
	{
		const std::lock_guard lock(mutex_);
		const Clock::time_point now = Clock::now();
		Client *slowest = nullptr;
		size_t count = 0;

		for (auto &[socket, client] : by_socket_)
		{
			if (client.is_done)
				continue;
			count++;
			if (client.deadline.load() < now)
				client.drop();
			else if (client.awaited_since.load() <
					 (slowest != nullptr ? slowest->awaited_since.load() : now - grace_time))
				slowest = &client;
		}
		if (count > most && slowest != nullptr)
			slowest->drop();
		return count;
	}

  private:
	std::mutex mutex_;
	std::map<int, Client> by_socket_;
};

/* A page writes its download and the library asks for it, so they run in two threads with a socket between them. */
struct Download
{
	static ssize_t
	on_read(void *self, std::uint64_t, char *to, size_t size)
	{
		Download &download = *static_cast<Download *>(self);

		try
		{
			download.client.keep_waiting();
			size = download.read(to, size);
			download.client.expect_within(write_time);
			return size > 0 ? static_cast<ssize_t>(size) : MHD_CONTENT_READER_END_OF_STREAM;
		}
		catch (const std::exception &error)
		{
			note(fmt::format("queen: a download has failed: {}", error.what()));
			download.client.drop();
			return MHD_CONTENT_READER_END_WITH_ERROR;
		}
	}

	size_t
	read(char *to, size_t size)
	{
		if (int ends[2]; !producing.valid())
		{
			checked(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends), "could not create a socket");
			input.reset(ends[0]);
			client.is_downloading = true;
			producing = std::async(std::launch::async, &Download::write, this, Descriptor(ends[1]));
		}
		size = checked(static_cast<int>(recv(input.get(), to, size, 0)), "could not read");
		if (size == 0)
			producing.get();
		return size;
	}

	void
	write(Descriptor output) const // NOLINT(performance-unnecessary-value-param): closing it ends the download
	{
		produce([&](std::string_view piece) {
			if (send(output.get(), piece.data(), piece.size(), MSG_NOSIGNAL) != std::ssize(piece))
				throw Interrupted();
		});
	}

	Client &client;
	std::function<void(const Response::Write &)> produce;
	std::future<void> producing;
	Descriptor input{-1}; /* is closed first, which ends the other thread */
};

/* Thrown through the answer, which starts again when the body has arrived. */
struct BodyPending
{
};

std::string
body_of(Client &client, const HttpRequest &request, size_t most_bytes)
{
	const std::string length = request.header("content-length");
	size_t size = 0;

	if (length.empty() || request.headers.contains("transfer-encoding"))
		throw Refusal(411, "the request does not state its length");
	if (std::from_chars(length.data(), length.data() + length.size(), size).ec != std::errc() || size > most_bytes)
		throw Refusal(413, fmt::format("the request has {} bytes, and the limit is {}", length, most_bytes));
	if (!client.body)
		throw BodyPending();
	return std::move(*client.body);
}

MHD_Result
on_header(void *request, MHD_ValueKind, const char *key, const char *value)
{
	const auto [entry, is_new] = static_cast<HttpRequest *>(request)->headers.try_emplace(lower_case(key));

	entry->second.append(is_new ? "" : entry->first == "cookie" ? "; " : ", ").append(without_blanks(value));
	return MHD_YES;
}

Response
response_to(MHD_Connection *connection, const char *method, Client &client, const HttpServer::Answer &answer)
{
	HttpRequest request = {method, client.target, {}, peer_address(client.socket), peer_user(client.socket)};
	size_t head_bytes = client.target.size(); /* the library's own count is wrong in 0.9.72 */

	MHD_get_connection_values(connection, MHD_HEADER_KIND, on_header, &request);
	for (const auto &[name, value] : request.headers)
		head_bytes += name.size() + value.size();
	if (client.target.size() > most_target_bytes)
		return {414, {}, "text/plain", "the address has more than 8 kB\n"};
	if (head_bytes > most_head_bytes)
		return {431, {}, "text/plain", "the headers have more than 32 kB\n"};
	request.body = [&](size_t most_bytes) { return body_of(client, request, most_bytes); };
	return answer(request);
}

MHD_Result
send_response(MHD_Connection *connection, std::string_view method, Client &client, Response response)
{
	std::multimap<std::string, std::string> headers(response.headers.begin(), response.headers.end());
	const std::unique_ptr<MHD_Response, decltype(&MHD_destroy_response)> out(
		response.produce
			? MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, buffer_bytes, Download::on_read,
												new Download{client, std::move(response.produce)},
												[](void *download) { delete static_cast<Download *>(download); })
			: MHD_create_response_from_buffer(response.body.size(), response.body.data(), MHD_RESPMEM_MUST_COPY),
		MHD_destroy_response);

	headers.insert(safety_headers.begin(), safety_headers.end());
	headers.insert({{"Content-Type", response.content_type}, {"Connection", "close"}});
	if (!headers.contains("Cache-Control"))
		headers.emplace("Cache-Control", "no-store");
	for (const auto &[name, value] : headers)
		if (!out || MHD_add_response_header(out.get(), name.c_str(), value.c_str()) == MHD_NO)
			throw Error("could not send the header " + name);
	/* without chunks, because 0.9.75 would send the last one although HEAD has no body */
	if (method == "HEAD")
		MHD_set_response_options(out.get(), MHD_RF_HTTP_VERSION_1_0_ONLY, MHD_RO_END);
	client.expect_within(write_time);
	return MHD_queue_response(connection, response.status, out.get());
}

/* Only here does the library show the target before it decodes it. The result is the context of the next two. */
void *
on_target(void *, const char *target, MHD_Connection *connection)
{
	void *client = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_SOCKET_CONTEXT)->socket_context;

	static_cast<Client *>(client)->target = target != nullptr ? target : "";
	return client;
}

/* Called after the head, and unless that is answered, for each piece of the body and at its end. */
MHD_Result
on_request(void *answer, MHD_Connection *connection, const char *, const char *method, const char *, const char *piece,
		   size_t *size, void **context)
{
	Client &client = *static_cast<Client *>(*context);

	try
	{
		if (*size > 0)
		{
			client.body.value().append(piece, std::exchange(*size, 0));
			return MHD_YES;
		}
		client.keep_waiting();
		return send_response(connection, method, client,
							 response_to(connection, method, client, *static_cast<HttpServer::Answer *>(answer)));
	}
	catch (const BodyPending &)
	{
		client.body.emplace();
		client.expect_within(body_time);
		client.awaited_since = client.accepted; /* its head has taken time too */
		return MHD_YES;
	}
	catch (const std::exception &error)
	{
		note(fmt::format("queen: a request has failed: {}", error.what()));
		return MHD_NO;
	}
}

/* Closing with unread input would reset the connection, and the client might never see why it was refused. */
void
on_end(void *, MHD_Connection *, void **context, MHD_RequestTerminationCode)
{
	Client &client = *static_cast<Client *>(*context);
	pollfd input = {client.socket, POLLIN, 0};
	char ignored[16 * 1024];

	client.is_downloading = false;
	client.expect_within(linger_time);
	shutdown(client.socket, SHUT_WR);
	while (!client.is_done && poll(&input, 1, -1) > 0 && recv(client.socket, ignored, sizeof(ignored), 0) > 0)
		;
	client.is_done = true;
}

} // namespace

std::string
HttpRequest::header(const std::string &name) const
{
	return headers.contains(name) ? headers.at(name) : "";
}

/* The library would listen only once it answers, but the pages need their port before that. */
HttpServer::HttpServer(const std::string &address, int port)
{
	const addrinfo wanted = {.ai_socktype = SOCK_STREAM};
	addrinfo *found = nullptr;
	const int failure = getaddrinfo(address.c_str(), std::to_string(port).c_str(), &wanted, &found);
	const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> addresses(found, freeaddrinfo);
	const int on = 1;

	for (; found != nullptr; found = found->ai_next)
	{
		listener_.reset(socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
		setsockopt(listener_.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
		if (bind(listener_.get(), found->ai_addr, found->ai_addrlen) == 0 && listen(listener_.get(), SOMAXCONN) == 0)
			return;
	}
	throw Error(fmt::format("could not listen on {}, port {}: {}", address, port,
							failure != 0 ? gai_strerror(failure) : std::strerror(errno)),
				"Choose another address or port with --listen.");
}

int
HttpServer::port() const
{
	return local_port(listener_.get());
}

void
HttpServer::serve(Answer answer, const std::function<void()> &tidy, int until)
{
	Clients clients;
	const auto stop = [&](MHD_Daemon *running) {
		MHD_quiesce_daemon(running); /* which also leaves the listener to us */
		clients.reduce_to(0);
		MHD_stop_daemon(running);
	};
	// clang-format off
	const std::unique_ptr<MHD_Daemon, decltype(stop)> daemon(MHD_start_daemon(
		MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_THREAD_PER_CONNECTION | MHD_USE_ITC, 0,
		Clients::on_accept, &clients, on_request, &answer,
		MHD_OPTION_LISTEN_SOCKET, listener_.get(),
		MHD_OPTION_CONNECTION_MEMORY_LIMIT, buffer_bytes,
		MHD_OPTION_NOTIFY_CONNECTION, Clients::on_connection, &clients,
		MHD_OPTION_URI_LOG_CALLBACK, on_target, nullptr,
		MHD_OPTION_NOTIFY_COMPLETED, on_end, nullptr,
		MHD_OPTION_END), stop);
	// clang-format on
	pollfd end = {until, POLLIN, 0};

	if (!daemon)
		throw Error("could not start the HTTP server");
	for (int seconds = 1; poll(&end, 1, 1000) <= 0; seconds++)
	{
		clients.drop_late();
		if (seconds % 5 == 0)
			tidy();
	}
}

std::unique_ptr<HttpServer>
listen_at(const Endpoint &endpoint, bool or_any_port)
{
	try
	{
		return std::make_unique<HttpServer>(endpoint.host, endpoint.port);
	}
	catch (const Error &)
	{
		if (!or_any_port)
			throw;
	}
	return std::make_unique<HttpServer>(endpoint.host, 0);
}

} // namespace queen::cli::ui
