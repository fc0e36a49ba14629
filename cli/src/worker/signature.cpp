/*
 * signature.cpp: the signatures of Standard Webhooks. See signature.h.
 */
#include "worker/signature.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <unistd.h>

#include <fmt/format.h>

#include <algorithm>

#include "base/error.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

/* The specification's lower limit. */
constexpr size_t shortest_key = 24;

const unsigned char *
bytes_of(std::string_view text)
{
	return reinterpret_cast<const unsigned char *>(text.data());
}

std::string
uuid_text(unsigned char *bytes, int version)
{
	std::string text;

	bytes[6] = (bytes[6] & 0x0f) | version << 4;
	bytes[8] = (bytes[8] & 0x3f) | 0x80;
	for (int i = 0; i < 16; i++)
		text += fmt::format("{}{:02x}", i == 4 || i == 6 || i == 8 || i == 10 ? "-" : "", bytes[i]);
	return text;
}

} // namespace

std::vector<std::string>
signing_keys(std::string_view secrets)
{
	constexpr const char *hint = "Make one with: echo whsec_$(openssl rand -base64 32)";
	constexpr std::string_view prefix = "whsec_";
	std::vector<std::string> keys;

	for (const std::string &secret : words_in(secrets))
	{
		keys.push_back(from_base64(secret.substr(secret.starts_with(prefix) ? prefix.size() : 0)));
		if (keys.back().size() < shortest_key)
			throw UsageError("the secret must be at least " + std::to_string(shortest_key) + " bytes in base64", hint);
	}
	if (keys.empty())
		throw UsageError("the secret is empty", hint);
	return keys;
}

std::string
signatures(const std::vector<std::string> &keys, const std::string &id, const std::string &timestamp,
		   const std::string &body)
{
	const std::string content = id + "." + timestamp + "." + body;
	std::string all;

	for (const std::string &key : keys)
	{
		unsigned char digest[EVP_MAX_MD_SIZE];
		unsigned size = 0;

		if (HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()), bytes_of(content), content.size(), digest,
				 &size) == nullptr)
			throw Error("could not compute the signature");
		all += (all.empty() ? "v1," : " v1,") + base64_of({reinterpret_cast<const char *>(digest), size});
	}
	return all;
}

std::string
base64_of(std::string_view bytes)
{
	std::string text((bytes.size() + 2) / 3 * 4 + 1, '\0');

	return text.erase(EVP_EncodeBlock(reinterpret_cast<unsigned char *>(text.data()), bytes_of(bytes),
									  static_cast<int>(bytes.size())));
}

std::string
from_base64(std::string text)
{
	text.erase(text.find_last_not_of('=') + 1);

	const size_t size = text.size() * 3 / 4;
	const bool is_plausible = text.find('=') == std::string::npos && text.size() % 4 != 1;

	text.append(-text.size() % 4, '=');

	std::string bytes(text.size(), '\0');

	if (!is_plausible || EVP_DecodeBlock(reinterpret_cast<unsigned char *>(bytes.data()), bytes_of(text),
										 static_cast<int>(text.size())) < static_cast<int>(size))
		return "";
	return bytes.erase(size);
}

std::string
random_uuid()
{
	unsigned char bytes[16];

	if (getentropy(bytes, sizeof(bytes)) != 0)
		throw Error("could not draw a random number");
	return uuid_text(bytes, 4);
}

std::string
uuid_of_digest(std::string_view text)
{
	unsigned char digest[EVP_MAX_MD_SIZE];

	if (EVP_Digest(text.data(), text.size(), digest, nullptr, EVP_sha256(), nullptr) == 0)
		throw Error("could not compute a digest");
	return uuid_text(digest, 8);
}

} // namespace queen::cli
