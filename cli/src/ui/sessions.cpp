/*
 * sessions.cpp: who has logged in, and who has tried too often. See sessions.h.
 */
#include "ui/sessions.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <openssl/sha.h>

#include <algorithm>
#include <utility>

#include <fmt/ranges.h>

namespace queen::cli::ui
{

namespace
{

constexpr size_t most_sessions_of_a_role = 1000;

/* Failed logins in a minute. One client cannot use up a role's, and so cannot lock others out. */
constexpr int most_of_client_and_role = 5;
constexpr int most_of_client = 20;
constexpr int most_of_role = 100;
constexpr size_t most_of_all = 10000;

std::string
digest_of(std::string_view text)
{
	std::string digest(SHA256_DIGEST_LENGTH, '\0');

	SHA256(reinterpret_cast<const unsigned char *>(text.data()), text.size(),
		   reinterpret_cast<unsigned char *>(digest.data()));
	return digest;
}

} // namespace

std::string
new_secret()
{
	unsigned char bytes[24];

	if (RAND_bytes(bytes, sizeof(bytes)) != 1)
		throw Error("could not generate random bytes");
	return fmt::format("{:02x}", fmt::join(bytes, ""));
}

bool
is_same_secret(std::string_view one, std::string_view other)
{
	return CRYPTO_memcmp(digest_of(one).data(), digest_of(other).data(), SHA256_DIGEST_LENGTH) == 0;
}

void
Session::set_flash(Flash flash)
{
	const std::lock_guard lock(mutex_);

	flash_ = std::move(flash);
}

Flash
Session::take_flash()
{
	const std::lock_guard lock(mutex_);

	return std::exchange(flash_, {});
}

std::string
Session::new_form_token() const
{
	return csrf_ + new_secret();
}

bool
Session::owns_form(std::string_view token) const
{
	return is_same_secret(token.substr(0, csrf_.size()), csrf_);
}

bool
Session::mark_form(std::string_view token, bool is_sent)
{
	const std::lock_guard lock(mutex_);

	return is_sent ? sent_forms_.insert(digest_of(token)).second : sent_forms_.erase(digest_of(token)) > 0;
}

std::string
Sessions::add(std::shared_ptr<Session> session)
{
	std::string cookie = new_secret();
	const std::string role = session->pool->names().role;
	const std::lock_guard lock(mutex_);
	auto oldest = by_digest_.end();
	size_t of_role = 0;

	for (auto other = by_digest_.begin(); other != by_digest_.end(); ++other)
		if (other->second->pool->names().role == role &&
			(of_role++ == 0 || other->second->expires < oldest->second->expires))
			oldest = other;
	if (of_role >= most_sessions_of_a_role)
		by_digest_.erase(oldest);
	by_digest_[digest_of(cookie)] = std::move(session);
	return cookie;
}

std::shared_ptr<Session>
Sessions::find(std::string_view cookie)
{
	const std::lock_guard lock(mutex_);
	const auto found = by_digest_.find(digest_of(cookie));

	return found != by_digest_.end() && Clock::now() < found->second->expires ? found->second : nullptr;
}

void
Sessions::remove(const Session &session)
{
	const std::lock_guard lock(mutex_);

	std::erase_if(by_digest_, [&](const auto &entry) { return entry.second.get() == &session; });
}

void
Sessions::tidy()
{
	const std::lock_guard lock(mutex_);

	std::erase_if(by_digest_, [](const auto &entry) { return Clock::now() >= entry.second->expires; });
	for (const auto &entry : by_digest_)
		entry.second->pool->close_old_connections();
}

bool
Throttle::admit(const std::string &client, const std::string &role)
{
	const std::lock_guard lock(mutex_);
	const Clock::time_point now = Clock::now();
	int of_client = 0;
	int of_role = 0;
	int of_both = 0;

	std::erase_if(attempts_, [&](const Attempt &attempt) { return now - attempt.at > std::chrono::minutes(1); });
	for (const Attempt &attempt : attempts_)
	{
		of_client += attempt.client == client;
		of_role += attempt.role == role;
		of_both += attempt.client == client && attempt.role == role;
	}
	if (of_both >= most_of_client_and_role || of_client >= most_of_client || of_role >= most_of_role ||
		attempts_.size() >= most_of_all)
		return false;
	attempts_.push_back({client, role, now});
	return true;
}

void
Throttle::forgive(const std::string &client, const std::string &role)
{
	const std::lock_guard lock(mutex_);
	const auto last = std::find_if(attempts_.rbegin(), attempts_.rend(), [&](const Attempt &attempt) {
		return attempt.client == client && attempt.role == role;
	});

	if (last != attempts_.rend())
		attempts_.erase(std::next(last).base());
}

} // namespace queen::cli::ui
