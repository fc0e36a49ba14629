/*
 * wire.h: a connection that prepares its statements, and sends and receives values in binary format.
 */
#ifndef QUEEN_BENCH_WIRE_H
#define QUEEN_BENCH_WIRE_H

#include <arpa/inet.h>
#include <libpq-fe.h>

#include <cstdint>
#include <cstring>
#include <map>
#include <memory>
#include <stdexcept>
#include <string>
#include <string_view>
#include <vector>

namespace queen::bench
{

enum class Type : std::uint32_t
{
	bytea = 17,
	int8 = 20,
	text = 25,
	uuid = 2950,
	jsonb = 3802,
};

inline void
put_int4(std::string &to, std::size_t value)
{
	const std::uint32_t bytes = htonl(static_cast<std::uint32_t>(value));

	to.append(reinterpret_cast<const char *>(&bytes), sizeof(bytes));
}

inline std::int32_t
get_int4(std::string_view from, std::size_t at)
{
	std::uint32_t bytes = 0;

	from.copy(reinterpret_cast<char *>(&bytes), sizeof(bytes), at);
	return static_cast<std::int32_t>(ntohl(bytes));
}

/* A jsonb value travels as text behind a version number. */
inline std::string
jsonb(std::string_view text)
{
	return "\1" + std::string(text);
}

/* An array of one dimension, without nulls */
class Array
{
  public:
	static constexpr std::size_t head_size = 20;
	static constexpr std::size_t length_at = 12;

	explicit Array(Type type) : type_(type)
	{
		for (const std::size_t word : {1U, 0U, static_cast<std::uint32_t>(type), 0U, 1U})
			put_int4(bytes_, word);
	}

	void
	add(std::string_view element)
	{
		const std::uint32_t length = htonl(++length_);

		put_int4(bytes_, element.size() + (type_ == Type::jsonb));
		if (type_ == Type::jsonb)
			bytes_ += '\1';
		bytes_ += element;
		std::memcpy(&bytes_[length_at], &length, sizeof(length));
	}

	void
	clear()
	{
		bytes_.resize(head_size);
		std::memset(&bytes_[length_at], 0, sizeof(length_));
		length_ = 0;
	}

	std::size_t
	size() const
	{
		return length_;
	}
	operator std::string_view() const
	{
		return bytes_;
	}

  private:
	Type type_;
	std::uint32_t length_ = 0;
	std::string bytes_;
};

template <typename Visit>
void
each_element(std::string_view array, Visit visit)
{
	for (std::size_t at = Array::head_size; at < array.size();)
	{
		const std::int32_t length = get_int4(array, at);

		if (length < 0)
			throw std::runtime_error("an array has a null");
		visit(array.substr(at + 4, length));
		at += 4 + length;
	}
}

class Result
{
  public:
	explicit Result(PGresult *result) : result_(result, PQclear)
	{
	}

	int
	rows() const
	{
		return PQntuples(result_.get());
	}
	std::string_view
	get(int row, int column) const
	{
		return {PQgetvalue(result_.get(), row, column),
				static_cast<std::size_t>(PQgetlength(result_.get(), row, column))};
	}

  private:
	std::unique_ptr<PGresult, decltype(&PQclear)> result_;
};

class Connection
{
  public:
	Connection() : connection_(PQconnectdb(""), PQfinish)
	{
		require(PQstatus(connection_.get()) == CONNECTION_OK);
	}

	Result
	run(const std::string &sql, std::initializer_list<std::string_view> parameters = {})
	{
		const auto [statement, is_new] = prepared_.try_emplace(sql, "s" + std::to_string(prepared_.size()));
		const char *name = statement->second.c_str();
		const std::vector<int> binary(parameters.size(), 1);
		std::vector<const char *> values;
		std::vector<int> lengths;

		for (const std::string_view parameter : parameters)
		{
			values.push_back(parameter.data());
			lengths.push_back(static_cast<int>(parameter.size()));
		}
		if (is_new)
			checked(PQprepare(connection_.get(), name, sql.c_str(), 0, nullptr));
		return checked(PQexecPrepared(connection_.get(), name, static_cast<int>(values.size()), values.data(),
									  lengths.data(), binary.data(), 1));
	}

	void
	copy_in(const std::string &sql, std::string_view data)
	{
		run(sql);
		require(PQputCopyData(connection_.get(), data.data(), static_cast<int>(data.size())) == 1 &&
				PQputCopyEnd(connection_.get(), nullptr) == 1);
		finish_copy();
	}

	/* Returns the number of rows, for a COPY in binary format. */
	std::size_t
	copy_out(const std::string &sql)
	{
		std::size_t pieces = 0;

		run(sql);
		for (char *piece; PQgetCopyData(connection_.get(), &piece, 0) > 0; pieces++)
			PQfreemem(piece);
		finish_copy();
		return pieces - 1; /* the last piece is the trailer */
	}

  private:
	void
	require(bool success) const
	{
		if (!success)
			throw std::runtime_error(PQerrorMessage(connection_.get()));
	}

	Result
	checked(PGresult *raw) const
	{
		Result result(raw);

		require(raw != nullptr && PQresultStatus(raw) != PGRES_FATAL_ERROR);
		return result;
	}

	void
	finish_copy()
	{
		while (PGresult *raw = PQgetResult(connection_.get()))
			checked(raw);
	}

	std::unique_ptr<PGconn, decltype(&PQfinish)> connection_;
	std::map<std::string, std::string> prepared_;
};

} // namespace queen::bench

#endif
