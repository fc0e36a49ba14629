/*
 * sessions.h: who has logged in, and who has tried too often. A restart forgets both.
 */
#ifndef QUEEN_CLI_UI_SESSIONS_H
#define QUEEN_CLI_UI_SESSIONS_H

#include <atomic>
#include <map>
#include <set>

#include "ui/pool.h"

namespace queen::cli::ui
{

/* 192 random bits as hexadecimal digits. */
std::string new_secret();

/* Its time tells nothing about either text. */
bool is_same_secret(std::string_view one, std::string_view other);

struct Flash
{
	std::string text;
	bool is_warning = false;
};

struct Session
{
	/* Keep the outcome of an action for the next page. It never travels in an address, where anybody could write one. */
	void set_flash(Flash flash);
	Flash take_flash();

	/* A form's token is the session's secret and one of its own, by which the form is known if it is sent twice. */
	std::string new_form_token() const;
	bool owns_form(std::string_view token) const;

	/* Returns false if the form was marked so already. */
	bool mark_form(std::string_view token, bool is_sent);

	std::shared_ptr<Pool> pool;
	Clock::time_point expires;

	/* A browser sends a cookie to every port of a host, so another user's server may get it. It is of no use to them. */
	std::optional<unsigned> local_user;

	/* When its last action was done, in seconds since the epoch. */
	std::atomic<double> last_change = 0;

  private:
	std::mutex mutex_;
	Flash flash_;
	const std::string csrf_ = new_secret();
	std::set<std::string> sent_forms_; /* digests */
};

class Sessions
{
  public:
	/* Returns the value of its cookie. */
	std::string add(std::shared_ptr<Session> session);

	/* Null if there is none, or no longer. */
	std::shared_ptr<Session> find(std::string_view cookie);

	void remove(const Session &session);

	/* Forget what has expired, with its password, and close old connections. */
	void tidy();

  private:
	std::mutex mutex_;
	std::map<std::string, std::shared_ptr<Session>> by_digest_; /* so that a look-up's time tells nothing */
};

/* Limits the failed logins of a minute. */
class Throttle
{
  public:
	/* Counts a failure beforehand, so that parallel attempts gain nothing. False if there have been too many. */
	bool admit(const std::string &client, const std::string &role);

	/* The attempt was no wrong guess. */
	void forgive(const std::string &client, const std::string &role);

  private:
	struct Attempt
	{
		std::string client;
		std::string role;
		Clock::time_point at;
	};

	std::mutex mutex_;
	std::vector<Attempt> attempts_;
};

} // namespace queen::cli::ui

#endif
