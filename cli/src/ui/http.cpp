/*
 * http.cpp: an HTTP server with limits. See http.h.
 *
 * cpp-httplib parses and writes. Its own loop bounds neither the size of a head nor the time of a request, and a few
 * silent clients hold all its threads, so the sockets are handled here: a thread and one request for each connection.
 */
#include "ui/http.h"

#include <fcntl.h>
#include <httplib.h>
#include <poll.h>

#include <algorithm>
#include <atomic>
#include <charconv>
#include <cstring>
#include <list>
#include <thread>

#include <fmt/format.h>

#include "base/text.h"
#include "output/terminal.h"
#include "ui/peer.h"

namespace queen::cli::ui
{

namespace
{

using Clock = std::chrono::steady_clock;
using namespace std::chrono_literals;

constexpr size_t most_clients = 128;
constexpr size_t most_head_bytes = 32 * 1024;
constexpr auto head_time = 10s;
constexpr auto body_time = 60s;
constexpr auto write_time = 30s; /* for each piece of a response */
constexpr auto linger_time = 2s;
constexpr auto grace_time = 500ms; /* before a client may have to make room for another */

/* Markup that got past the escaping could run no script, load nothing and send no form elsewhere. */
const httplib::Headers safety_headers = {
	{"Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
								"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"},
	{"Cross-Origin-Opener-Policy", "same-origin"},
	{"Cross-Origin-Resource-Policy", "same-origin"},
	{"Referrer-Policy", "same-origin"}, /* with no-referrer, our own forms would have the Origin "null" */
	{"X-Content-Type-Options", "nosniff"},
	{"X-Frame-Options", "DENY"},
};

/* Some versions of the library would close the connection without a word. */
constexpr std::string_view head_refusal = "HTTP/1.1 431 Request Header Fields Too Large\r\n"
										  "Connection: close\r\nContent-Type: text/plain\r\n\r\n"
										  "The address and the headers of the request are too large.\n";

/* As HttpRequest has them. Each line ends with a line feed. */
std::map<std::string, std::string>
parse_headers(std::string_view lines)
{
	std::map<std::string, std::string> headers;

	for (size_t end = 0; (end = lines.find('\n')) != std::string_view::npos; lines.remove_prefix(end + 1))
	{
		const size_t colon = lines.substr(0, end).find(':');

		if (colon == std::string_view::npos)
			continue;

		const std::string name = lower_case(lines.substr(0, colon));
		std::string value(lines.substr(colon + 1, end - colon - 1));

		value.erase(value.find_last_not_of(" \t\r") + 1);
		value.erase(0, value.find_first_not_of(" \t"));
		if (const auto [entry, is_new] = headers.try_emplace(name, value); !is_new)
			entry->second += (name == "cookie" ? "; " : ", ") + value;
	}
	return headers;
}

/* What one version or another of the library wants of a stream, and does not need here. */
struct PlainStream : httplib::Stream
{
	// clang-format off
	// NOLINTBEGIN(modernize-use-override)
	bool is_readable() const { return true; }
	bool is_writable() const { return true; }
	bool wait_readable() const { return true; }
	bool wait_writable() const { return true; }
	time_t duration() const { return 0; }
	void get_remote_ip_and_port(std::string &, int &) const {}
	void get_local_ip_and_port(std::string &, int &) const {}
	// NOLINTEND(modernize-use-override)
	// clang-format on
};

/* A client's socket, from which only so many bytes are read, and only for so long. */
class Client : public PlainStream
{
  public:
	Client(int socket, int until) : socket_(socket), until_(until)
	{
	}

	~Client() override
	{
		close(socket_);
	}

	/*
	 * Receive the head, of which the library gets only the first line. It refuses a header of more than 8 kB, a long Range
	 * overflows the stack of its regular expression, and compression would let the size of a response betray its secrets.
	 * Returns false if the head is too large.
	 */
	bool
	receive_head()
	{
		const std::string_view blank_line = "\r\n\r\n";
		size_t end = std::string::npos;

		for (size_t seen = 0; end == std::string::npos && seen < most_head_bytes && receive(accepted + head_time);)
		{
			end = input_.find(blank_line, seen - std::min(seen, blank_line.size()));
			seen = input_.size();
		}
		head_size_ = end != std::string::npos ? end + blank_line.size() : input_.size();
		for_library_ = input_.substr(0, input_.find('\n') + 1);
		if (end != std::string::npos)
		{
			headers = parse_headers(std::string_view(input_).substr(0, head_size_).substr(for_library_.size()));
			for_library_ += headers.contains("expect") ? "Expect: 100-continue\r\n\r\n" : "\r\n";
		}
		return head_size_ < most_head_bytes;
	}

	/* Empty if it does not arrive in time. */
	OptionalText
	receive_body(size_t size)
	{
		const Clock::time_point deadline = Clock::now() + body_time;

		while (input_.size() < head_size_ + size)
			if (!receive(deadline))
				return std::nullopt;
		return input_.substr(head_size_, size);
	}

	ssize_t
	read(char *to, size_t size) override
	{
		size = for_library_.copy(to, size, taken_);
		taken_ += size;
		return static_cast<ssize_t>(size);
	}

	ssize_t
	write(const char *from, size_t size) override
	{
		const Clock::time_point deadline = Clock::now() + write_time;

		for (size_t done = 0; done < size;)
		{
			const ssize_t sent = send(socket_, from + done, size - done, MSG_NOSIGNAL);

			if (sent >= 0)
				done += static_cast<size_t>(sent);
			else if (errno != EAGAIN || !await(POLLOUT, deadline))
				return -1;
		}
		return static_cast<ssize_t>(size);
	}

	/* Closing with unread input would reset the connection, and the client might never see why it was refused. */
	void
	linger()
	{
		const Clock::time_point deadline = Clock::now() + linger_time;

		shutdown(socket_, SHUT_WR);
		while (receive(deadline))
			input_.clear();
	}

	socket_t
	socket() const override
	{
		return socket_;
	}

	std::map<std::string, std::string> headers;
	std::thread thread;
	const Clock::time_point accepted = Clock::now();
	std::atomic<bool> is_awaited = false;
	std::atomic<bool> is_done = false;

  private:
	bool
	await(short event, Clock::time_point deadline)
	{
		pollfd ready[] = {{socket_, event, 0}, {until_, POLLIN, 0}};
		const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now()).count();

		is_awaited = true;
		/* EINTR: the signal that asks for a stop */
		while (left > 0 && poll(ready, std::size(ready), static_cast<int>(left)) < 0 && errno == EINTR)
			;
		is_awaited = false;
		return ready[0].revents != 0;
	}

	bool
	receive(Clock::time_point deadline)
	{
		char piece[16 * 1024];
		const ssize_t size = await(POLLIN, deadline) ? recv(socket_, piece, sizeof(piece), 0) : 0;

		if (size > 0)
			input_.append(piece, static_cast<size_t>(size));
		return size > 0;
	}

	const int socket_;
	const int until_;
	std::string input_;
	std::string for_library_;
	size_t head_size_ = 0;
	size_t taken_ = 0;
};

thread_local Client *current_client;

/* The library would also unpack a body, take one of any size in chunks, and refuse a form of more than 8 kB. */
std::string
read_body(Client &client, const HttpRequest &request, size_t most_bytes)
{
	const std::string length = request.header("content-length");
	size_t size = 0;
	const auto [end, error] = std::from_chars(length.data(), length.data() + length.size(), size);

	if (error == std::errc::invalid_argument || *end != '\0' || request.headers.contains("transfer-encoding"))
		throw Refusal(411, "the request does not state its length");
	if (error != std::errc() || size > most_bytes)
		throw Refusal(413, fmt::format("the request has {} bytes, and the limit is {}", length, most_bytes));
	if (OptionalText body = client.receive_body(size))
		return std::move(*body);
	throw Refusal(408, "the request did not arrive in time");
}

bool
stream(const std::function<void(const Response::Write &)> &produce, httplib::DataSink &sink)
{
	try
	{
		produce([&](std::string_view piece) {
			/* an empty chunk would end the response */
			if (!piece.empty() && !sink.write(piece.data(), piece.size()))
				throw Interrupted();
		});
		sink.done();
		return true;
	}
	catch (const std::exception &error)
	{
		note(fmt::format("queen: a download has failed: {}", error.what()));
		return false;
	}
}

void
exchange(const std::function<Response(const HttpRequest &)> &answer, const httplib::Request &in, httplib::Response &out)
{
	Client &client = *current_client;
	HttpRequest request = {in.method, in.target, client.headers, peer_address(client.socket()),
						   peer_user(client.socket())};

	request.body = [&](size_t most_bytes) { return read_body(client, request, most_bytes); };

	Response response = answer(request);

	out.status = response.status;
	for (const auto &[name, value] : response.headers)
		out.set_header(name, value);
	if (!out.has_header("Cache-Control"))
		out.set_header("Cache-Control", "no-store");
	if (response.produce)
		out.set_chunked_content_provider(
			response.content_type,
			[produce = std::move(response.produce)](size_t, httplib::DataSink &sink) { return stream(produce, sink); });
	else
		out.set_content(response.body, response.content_type);
}

/* The library refuses these by itself, with an empty page. */
httplib::Server::HandlerResponse
explain_refusal(const httplib::Request &, httplib::Response &out)
{
	if (!out.body.empty() || (out.status != 400 && out.status != 414))
		return httplib::Server::HandlerResponse::Unhandled;
	out.set_content(out.status == 414 ? "the address has more than 8 kB\n" : "the request is malformed or incomplete\n",
					"text/plain");
	return httplib::Server::HandlerResponse::Handled;
}

} // namespace

class HttpServer::Engine : public httplib::Server
{
  public:
	int
	listener() const
	{
		return svr_sock_;
	}

	void
	serve(Client &client)
	{
		current_client = &client;
		try
		{
			if (client.receive_head())
				process(*this, client);
			else
				client.write(head_refusal.data(), head_refusal.size());
		}
		catch (const std::exception &error)
		{
			note(fmt::format("queen: a request has failed: {}", error.what()));
		}
		client.linger();
		client.is_done = true;
	}

	int port = 0;

  private:
	/* Later versions of the library also take the addresses. */
	template <typename Self>
	static void
	process(Self &self, Client &client)
	{
		bool closed = false;

		if constexpr (requires { self.process_request(client, true, closed, nullptr); })
			self.process_request(client, true, closed, nullptr);
		else
			self.process_request(client, "", 0, "", 0, true, closed, nullptr);
	}
};

std::string
HttpRequest::header(const std::string &name) const
{
	return headers.contains(name) ? headers.at(name) : "";
}

HttpServer::HttpServer(const std::string &address, int port) : engine_(std::make_unique<Engine>())
{
	/* not the library's SO_REUSEPORT, with which a second program would silently get half of the requests */
	engine_->set_socket_options([](int socket) {
		const int on = 1;

		setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
	});
	engine_->set_tcp_nodelay(true).set_default_headers(safety_headers);
	engine_->set_error_handler(httplib::Server::HandlerWithResponse(explain_refusal));
	engine_->port = port == 0 ? engine_->bind_to_any_port(address) : engine_->bind_to_port(address, port) ? port : -1;
	if (engine_->port < 0)
		throw Error(fmt::format("could not listen on {}, port {}: {}", address, port, std::strerror(errno)),
					"Choose another address or port with --listen.");
	/* the library's backlog is 5 */
	listen(engine_->listener(), SOMAXCONN);
	fcntl(engine_->listener(), F_SETFL, O_NONBLOCK);
}

HttpServer::~HttpServer()
{
	close(engine_->listener());
}

int
HttpServer::port() const
{
	return engine_->port;
}

void
HttpServer::serve(const std::function<Response(const HttpRequest &)> &answer, const std::function<void()> &tidy,
				  int until)
{
	std::list<Client> clients; /* the oldest first */
	Clock::time_point tidied = Clock::now();

	engine_->set_pre_routing_handler([&](const httplib::Request &in, httplib::Response &out) {
		exchange(answer, in, out);
		return httplib::Server::HandlerResponse::Handled;
	});
	for (;;)
	{
		pollfd ready[] = {{engine_->listener(), POLLIN, 0}, {until, POLLIN, 0}};

		poll(ready, std::size(ready), 1000);
		if (ready[1].revents != 0)
			break;
		clients.remove_if([](Client &client) { return client.is_done && (client.thread.join(), true); });
		if (Clock::now() - tidied > 5s)
		{
			tidy();
			tidied = Clock::now();
		}
		if (ready[0].revents == 0)
			continue;
		if (clients.size() >= most_clients)
		{
			/* the oldest of those that keep us waiting makes room */
			const auto slowest = std::find_if(clients.begin(), clients.end(),
											  [](const Client &client) { return client.is_awaited.load(); });

			if (slowest != clients.end() && Clock::now() - slowest->accepted > grace_time)
				shutdown(slowest->socket(), SHUT_RDWR);
			std::this_thread::sleep_for(1ms);
			continue;
		}

		const int socket = accept4(engine_->listener(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);

		if (socket < 0)
		{
			std::this_thread::sleep_for(10ms); /* perhaps out of descriptors */
			continue;
		}

		Client &client = clients.emplace_back(socket, until);

		try
		{
			client.thread = std::thread([&] { engine_->serve(client); });
		}
		catch (const std::system_error &)
		{
			clients.pop_back(); /* out of threads */
		}
	}
	shutdown(engine_->listener(), SHUT_RDWR);
	for (Client &client : clients)
		client.thread.join();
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
