/*
 * endpoint.cpp: posts each message to a URL. See endpoint.h.
 *
 * The address comes from the command line alone: no redirect is followed, and what a message contributes to the headers
 * is encoded. An error never names the URL, and quotes the response only with the credentials taken out.
 *
 * The program must run with the libcurl of RHEL 9, which is 7.76.
 */
#include "worker/endpoint.h"

#include <curl/curl.h>
#include <strings.h>

#include <fmt/format.h>

#include <charconv>
#include <cstring>
#include <ctime>

#include "base/error.h"
#include "worker/error_text.h"
#include "worker/results.h"
#include "worker/signature.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

constexpr size_t longest_response = 256 * 1024; /* headers and body, besides a result */
constexpr size_t longest_quotation = 500;

/* Servers refuse a request with more than 8 kB of headers. */
constexpr size_t longest_message_headers = 4000;

constexpr std::chrono::seconds longest_retry_after = 24h;
constexpr Milliseconds connect_timeout = 10s;
constexpr Milliseconds withheld_delay = 30s;

/* What all requests share. */
struct Endpoint
{
	EndpointOptions options;
	std::vector<std::string> keys;
	std::vector<std::string> credentials; /* the longest first */
};

bool
is_named(const std::string &header, std::string_view name)
{
	return strncasecmp(header.c_str(), name.data(), name.size()) == 0;
}

std::string
value_of(const std::string &header)
{
	const char *blanks = " \t\r\n";
	const size_t start = header.find_first_not_of(blanks, header.find(':') + 1);

	return start == std::string::npos ? "" : header.substr(start, header.find_last_not_of(blanks) + 1 - start);
}

/* Returns its value. */
std::string
check_header(const std::string &header, size_t number)
{
	const size_t colon = header.find(':');
	const auto is_token = [](unsigned char byte) {
		return std::isalnum(byte) || (byte != 0 && std::strchr("!#$%&'*+-.^_`|~", byte));
	};
	const auto is_control = [](unsigned char byte) { return std::iscntrl(byte) && byte != '\t'; };
	std::string value = value_of(header);

	if (colon == 0 || colon == std::string::npos || value.empty() ||
		!std::all_of(header.data(), header.data() + colon, is_token) ||
		std::any_of(header.begin(), header.end(), is_control))
		throw UsageError(fmt::format("header {} of option --header is invalid", number),
						 "It must be \"Name: value\", on one line, and the value must not be empty.");
	for (const char *name : {"Content-Length:", "Transfer-Encoding:", "Idempotency-Key:", "webhook-id:",
							 "webhook-timestamp:", "webhook-signature:", "traceparent:", "tracestate:", "Queen-"})
		if (is_named(header, name))
			throw UsageError(
				fmt::format("header {} cannot be set, because it describes the message", header.substr(0, colon)));
	return value;
}

/* Add the text and its parts, unless they are too short to be secret. */
void
add_credentials(std::vector<std::string> &credentials, const std::string &text, const char *separators, size_t least)
{
	for (size_t at = 0, end = 0; at < text.size(); at = end + 1)
	{
		end = std::min(text.find_first_of(separators, at), text.size());
		if (end - at >= least)
			credentials.push_back(text.substr(at, end - at));
	}
	if (text.size() >= least)
		credentials.push_back(text);
}

/* Returns what may be secret in it: some services have their token in the path. */
std::vector<std::string>
check_url(const std::string &text)
{
	const std::unique_ptr<CURLU, void (*)(CURLU *)> url(curl_url(), curl_url_cleanup);
	const CURLUcode parsed = curl_url_set(url.get(), CURLUPART_URL, text.c_str(), 0);
	const auto part = [&](CURLUPart which, unsigned flags) {
		char *found = nullptr;

		curl_url_get(url.get(), which, &found, flags);

		const std::unique_ptr<char, void (*)(void *)> owner(found, curl_free);

		return std::string(found != nullptr ? found : "");
	};
	const std::string scheme = part(CURLUPART_SCHEME, 0);
	const std::string user = part(CURLUPART_USER, CURLU_URLDECODE);
	const std::string password = part(CURLUPART_PASSWORD, CURLU_URLDECODE);
	std::vector<std::string> credentials;

	if (parsed != CURLUE_OK || (scheme != "http" && scheme != "https"))
		throw UsageError("invalid value for option --url", "It must be a URL that begins with http:// or https://.");
	for (const unsigned flags : {0, CURLU_URLDECODE})
	{
		add_credentials(credentials, part(password.empty() ? CURLUPART_USER : CURLUPART_PASSWORD, flags), "", 1);
		add_credentials(credentials, part(CURLUPART_QUERY, flags), "&=", 6);
		add_credentials(credentials, part(CURLUPART_PATH, flags), "/", 16);
	}
	if (!user.empty() || !password.empty())
		credentials.push_back(base64_of(user + ":" + password));
	return credentials;
}

/* Only what a header cannot carry is encoded, so that plain names and most JSON stay readable. */
std::string
percent_encoded(std::string_view text)
{
	std::string encoded;

	for (size_t i = 0; i < text.size(); i++)
	{
		const auto byte = static_cast<unsigned char>(text[i]);

		if ((byte > ' ' && byte <= '~' && byte != '%') || (byte == ' ' && i > 0 && i + 1 < text.size()))
			encoded += text[i];
		else
			encoded += fmt::format("%{:02X}", byte);
	}
	return encoded;
}

/* Empty if they do not fit. */
std::string
header_value(std::string_view json)
{
	std::string encoded = percent_encoded(json.substr(0, longest_message_headers + 1));

	return encoded.size() <= longest_message_headers ? encoded : "";
}

class EndpointHandler : public Handler
{
  public:
	explicit EndpointHandler(std::shared_ptr<const Endpoint> endpoint) : endpoint_(std::move(endpoint))
	{
		if (!multi_ || !easy_)
			throw std::bad_alloc();
		set(CURLOPT_URL, endpoint_->options.url.c_str());
		set(CURLOPT_NOSIGNAL, 1L);
		set(CURLOPT_TCP_KEEPALIVE, 1L);
		set(CURLOPT_USERAGENT, "queen/" QUEEN_VERSION);
		set(CURLOPT_CONNECTTIMEOUT_MS, static_cast<long>(connect_timeout.count()));
		set(CURLOPT_VERBOSE, 1L);
		set(CURLOPT_DEBUGFUNCTION, notice_request);
		set(CURLOPT_DEBUGDATA, this);
		set(CURLOPT_SOCKOPTFUNCTION, refuse_repetition);
		set(CURLOPT_SOCKOPTDATA, this);
		set(CURLOPT_HEADERFUNCTION, receive<false>);
		set(CURLOPT_HEADERDATA, this);
		set(CURLOPT_WRITEFUNCTION, receive<true>);
		set(CURLOPT_WRITEDATA, this);
		/* libcurl leaves this variable, which OpenSSL documents, to its callers */
		if (const char *authorities = std::getenv("SSL_CERT_FILE"))
			set(CURLOPT_CAINFO, authorities);
	}

	Verdict
	handle(const Lease &lease, const Bell &bell) override
	{
		if (const std::optional<Verdict> refusal = refuse_needs(lease.delivery))
			return *refusal;

		const std::string wrapped = endpoint_->options.needs == "body" ? with_needs(lease.delivery) : "";
		const std::string &content = wrapped.empty() ? lease.delivery.body : wrapped;
		const HeaderList headers = headers_for(lease.delivery, content);
		const Milliseconds timeout = lease.delivery.time_limit;

		response_headers_.clear();
		body_.clear();
		received_ = 0;
		most_received_ = longest_response + (lease.delivery.wants_result ? longest_result : 0);
		was_sent_ = false;
		set(CURLOPT_TIMEOUT_MS, static_cast<long>(std::min<std::int64_t>(timeout.count(), INT32_MAX)));
		set(CURLOPT_HTTPHEADER, headers.get());
		set(CURLOPT_POSTFIELDSIZE_LARGE, static_cast<curl_off_t>(content.size()));
		set(CURLOPT_POSTFIELDS, content.data());

		const std::optional<CURLcode> result = transfer(lease, bell);
		const long status = number(CURLINFO_RESPONSE_CODE);

		/* the status is the answer, whatever has become of the body */
		if (received_ > 0 && status >= 200 && status < 300)
			return completed_with(lease.delivery, body_, result == CURLE_OK);
		if (received_ > 0 && status >= 300)
			return after_response(status);
		if (!result)
			return {was_sent_ ? Verdict::interrupted : Verdict::unstarted,
					lease.interruption != nullptr ? lease.interruption.load() : lease_ran_out};

		const long system_error = number(CURLINFO_OS_ERRNO);
		std::string error = curl_easy_strerror(*result);

		if (was_sent_ && *result == CURLE_OPERATION_TIMEDOUT)
			return timed_out(timeout);
		if (was_sent_ && (*result == CURLE_ABORTED_BY_CALLBACK || *result == CURLE_COULDNT_CONNECT))
			error = "the connection was closed";
		else if (*result == CURLE_COULDNT_CONNECT && system_error != 0)
			error = std::strerror(static_cast<int>(system_error));
		return {was_sent_ ? Verdict::unanswered : Verdict::unavailable,
				(was_sent_ ? "no response from the URL: " : "could not connect to the URL: ") + error};
	}

  private:
	using HeaderList = std::unique_ptr<curl_slist, void (*)(curl_slist *)>;

	template <typename Value>
	void
	set(CURLoption option, Value value)
	{
		if (const CURLcode result = curl_easy_setopt(easy_.get(), option, value); result != CURLE_OK)
			throw Error(std::string("could not prepare the request: ") + curl_easy_strerror(result));
	}

	long
	number(CURLINFO which) const
	{
		long value = 0;

		curl_easy_getinfo(easy_.get(), which, &value);
		return value;
	}

	/* The request that opens a proxy's tunnel is a CONNECT, and does not count. */
	static int
	notice_request(CURL *, curl_infotype type, char *data, size_t size, void *handler) noexcept
	{
		if (type == CURLINFO_HEADER_OUT && std::string_view(data, size).starts_with("POST "))
			static_cast<EndpointHandler *>(handler)->was_sent_ = true;
		return 0;
	}

	/*
	 * If a reused connection breaks, libcurl silently sends the request again, although the endpoint may have acted on
	 * it. A handler keeps only one connection, so that takes a new socket.
	 */
	static int
	refuse_repetition(void *handler, curl_socket_t, curlsocktype) noexcept
	{
		return static_cast<EndpointHandler *>(handler)->was_sent_ ? CURL_SOCKOPT_ERROR : CURL_SOCKOPT_OK;
	}

	template <bool is_body>
	static size_t
	receive(char *data, size_t, size_t size, void *handler) noexcept
	{
		auto &self = *static_cast<EndpointHandler *>(handler);

		if (is_body)
			self.body_.append(data, size);
		else if (std::string_view(data, size).starts_with("HTTP/"))
			self.response_headers_.clear(); /* those of a proxy, or of an interim response */
		else
			self.response_headers_.emplace_back(data, size);
		self.received_ += size;
		return self.received_ <= self.most_received_ ? size : 0;
	}

	/* The URL may be a third party's, or may rely on the results: only the user knows. */
	std::optional<Verdict>
	refuse_needs(const Delivery &delivery) const
	{
		const OptionalText &place = endpoint_->options.needs;

		if (delivery.needs.empty() || place == "body")
			return std::nullopt;
		if (!place)
			return Verdict{Verdict::withheld,
						   "it needs other jobs: start queen work with --needs header or --needs body to send their "
						   "results to the URL, or with --needs none",
						   withheld_delay};
		if (const size_t size = header_value(delivery.needs).size();
			size == 0 || size + header_value(delivery.headers).size() > longest_message_headers)
			return Verdict{Verdict::failed,
						   "the results of the jobs that it needs do not fit into a header; use --needs body"};
		return std::nullopt;
	}

	HeaderList
	headers_for(const Delivery &delivery, const std::string &content) const
	{
		const std::vector<std::string> &extra = endpoint_->options.headers;
		const std::string timestamp = std::to_string(std::time(nullptr));
		const bool wraps = endpoint_->options.needs == "body";
		const bool has_type = std::any_of(extra.begin(), extra.end(),
										  [](const std::string &header) { return is_named(header, "Content-Type:"); });
		const std::pair<const char *, std::string> ours[] = {
			{"Content-Type: ", has_type ? ""
							   : wraps	? "application/json"
										: delivery.content_type()},
			{"Idempotency-Key: ", delivery.idempotency_key},
			{"webhook-id: ", delivery.idempotency_key},
			{"webhook-timestamp: ", timestamp},
			{"webhook-signature: ",
			 endpoint_->keys.empty() ? "" : signatures(endpoint_->keys, delivery.idempotency_key, timestamp, content)},
			{"traceparent: ", delivery.traceparent},
			{"tracestate: ", delivery.tracestate},
			{"Queen-Queue: ", percent_encoded(delivery.queue)},
			{"Queen-Message-Id: ", delivery.message_id},
			{"Queen-Attempt: ", delivery.attempt},
			{"Queen-Type: ", percent_encoded(delivery.type)},
			{"Queen-Key: ", percent_encoded(delivery.key)},
			{"Queen-Group: ", percent_encoded(delivery.group)},
			{"Queen-Partition: ", percent_encoded(delivery.partition)},
			{"Queen-Offset: ", delivery.offset},
			{"Queen-Headers: ", header_value(delivery.headers)},
			{"Queen-Needs: ", wraps ? "" : header_value(delivery.needs)},
		};
		/* without this one, a large request would wait a second for a server that does not know 100 Continue */
		HeaderList list(curl_slist_append(nullptr, "Expect:"), curl_slist_free_all);
		const auto add = [&](const std::string &header) {
			if (!list || curl_slist_append(list.get(), header.c_str()) == nullptr)
				throw std::bad_alloc();
		};

		for (const auto &[name, value] : ours)
			if (!value.empty())
				add(name + value);
		std::for_each(extra.begin(), extra.end(), add);
		return list;
	}

	/* Returns nothing if the lease was interrupted, which closes the connection. */
	std::optional<CURLcode>
	transfer(const Lease &lease, const Bell &bell)
	{
		std::optional<CURLcode> result;

		curl_multi_add_handle(multi_.get(), easy_.get());
		for (int count = 0; !result && lease.interruption == nullptr && Clock::now() < lease.held_until.load();)
		{
			curl_waitfd changed = {bell.get(), CURL_WAIT_POLLIN, 0};

			if (curl_multi_perform(multi_.get(), &count) != CURLM_OK)
				result = CURLE_OUT_OF_MEMORY;
			else if (const CURLMsg *done = curl_multi_info_read(multi_.get(), &count))
				result = done->data.result;
			else
				curl_multi_poll(multi_.get(), &changed, 1, milliseconds_until(lease.held_until), nullptr);
			if (changed.revents != 0)
				bell.clear();
		}
		curl_multi_remove_handle(multi_.get(), easy_.get());
		return result;
	}

	Verdict
	after_response(long status)
	{
		const Verdict::Kind kind = status == 410					? Verdict::gone
								   : status == 422					? Verdict::hopeless
								   : status == 429					? Verdict::limited
								   : status >= 502 && status <= 504 ? Verdict::unanswered
																	: Verdict::failed;

		return {kind,
				fmt::format("HTTP status {}{}", status, status < 400 ? " (redirects are not followed)" : quotation()),
				kind != Verdict::hopeless && kind != Verdict::gone ? retry_after() : std::nullopt};
	}

	/* The start of the response. Error pages like to repeat the request. */
	std::string
	quotation()
	{
		for (const std::string &credential : endpoint_->credentials)
			for (size_t at = 0; (at = body_.find(credential, at)) != std::string::npos; at += credential.size())
				std::fill_n(body_.begin() + static_cast<std::ptrdiff_t>(at), credential.size(), '*');
		return quote_response(std::string_view(body_).substr(0, longest_quotation));
	}

	std::string
	response_header(std::string_view name) const
	{
		for (const std::string &header : response_headers_)
			if (is_named(header, name))
				return value_of(header);
		return "";
	}

	/* A date counts from the response's own, since the endpoint's clock may differ from ours. */
	std::optional<Milliseconds>
	retry_after() const
	{
		const std::string value = response_header("Retry-After:");
		std::int64_t seconds = longest_retry_after.count(); /* which a number that is out of range leaves as it is */

		if (value.find_first_not_of("0123456789") != std::string::npos)
		{
			const std::time_t now = curl_getdate(response_header("Date:").c_str(), nullptr);

			seconds = curl_getdate(value.c_str(), nullptr) - (now >= 0 ? now : std::time(nullptr));
		}
		else
			std::from_chars(value.data(), value.data() + value.size(), seconds);
		if (value.empty() || seconds <= 0)
			return std::nullopt;
		return std::min(std::chrono::seconds(seconds), longest_retry_after);
	}

	const std::shared_ptr<const Endpoint> endpoint_;
	const std::unique_ptr<CURLM, CURLMcode (*)(CURLM *)> multi_{curl_multi_init(), curl_multi_cleanup};
	const std::unique_ptr<CURL, void (*)(CURL *)> easy_{curl_easy_init(), curl_easy_cleanup};
	std::vector<std::string> response_headers_;
	std::string body_;
	size_t received_ = 0;
	size_t most_received_ = 0;
	bool was_sent_ = false;
};

} // namespace

HandlerFactory
endpoint_handlers(const EndpointOptions &options)
{
	if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK)
		throw Error("could not initialize libcurl");

	Endpoint endpoint = {options, {}, check_url(options.url)};

	for (size_t i = 0; i < options.headers.size(); i++)
		add_credentials(endpoint.credentials, check_header(options.headers[i], i + 1), " =;,", 6);
	if (options.secrets)
	{
		endpoint.keys = signing_keys(*options.secrets);
		add_credentials(endpoint.credentials, *options.secrets, " \t\r\n_=", 6);
	}
	std::sort(endpoint.credentials.begin(), endpoint.credentials.end(),
			  [](const std::string &one, const std::string &other) { return one.size() > other.size(); });
	return [shared = std::make_shared<const Endpoint>(std::move(endpoint))] {
		return std::make_unique<EndpointHandler>(shared);
	};
}

} // namespace queen::cli
