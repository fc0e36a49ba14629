/*
 * peer.h: who is at the other end of a TCP connection.
 */
#ifndef QUEEN_CLI_UI_PEER_H
#define QUEEN_CLI_UI_PEER_H

#include <optional>
#include <string>

namespace queen::cli::ui
{

int local_port(int socket);

/* Its IP address. */
std::string peer_address(int socket);

/* The user who owns the other socket, if that is on this machine and the kernel tells. */
std::optional<unsigned> peer_user(int socket);

} // namespace queen::cli::ui

#endif
