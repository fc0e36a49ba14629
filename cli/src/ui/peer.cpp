/*
 * peer.cpp: who is at the other end of a TCP connection. See peer.h.
 */
#include "ui/peer.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstring>

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>

namespace queen::cli::ui
{

namespace
{

union Address
{
	sockaddr any;
	sockaddr_in v4;
	sockaddr_in6 v6;
};

Address
address_of(int socket, int (*get)(int, sockaddr *, socklen_t *))
{
	Address address = {.v6 = {}};
	socklen_t size = sizeof(address);

	get(socket, &address.any, &size);
	return address;
}

void
copy_address(const Address &from, __be16 &port, __be32 *host)
{
	port = from.v4.sin_port;
	if (from.any.sa_family == AF_INET)
		std::memcpy(host, &from.v4.sin_addr, sizeof(in_addr));
	else
		std::memcpy(host, &from.v6.sin6_addr, sizeof(in6_addr));
}

} // namespace

int
local_port(int socket)
{
	return ntohs(address_of(socket, getsockname).v4.sin_port);
}

std::string
peer_address(int socket)
{
	const Address peer = address_of(socket, getpeername);
	char text[NI_MAXHOST] = "";

	getnameinfo(&peer.any, sizeof(peer), text, sizeof(text), nullptr, 0, NI_NUMERICHOST);
	return text;
}

std::optional<unsigned>
peer_user(int socket)
{
	const Address peer = address_of(socket, getpeername);
	struct
	{
		nlmsghdr head;
		inet_diag_req_v2 body;
	} question = {{sizeof(question), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST},
				  {static_cast<__u8>(peer.any.sa_family), IPPROTO_TCP}};
	struct
	{
		nlmsghdr head;
		inet_diag_msg body;
	} answer = {};
	inet_diag_sockid &id = question.body.id;

	copy_address(peer, id.idiag_sport, id.idiag_src);
	copy_address(address_of(socket, getsockname), id.idiag_dport, id.idiag_dst);
	id.idiag_cookie[0] = id.idiag_cookie[1] = INET_DIAG_NOCOOKIE;

	const int kernel = ::socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);

	if (kernel < 0)
		return std::nullopt;
	if (send(kernel, &question, sizeof(question), 0) > 0)
		recv(kernel, &answer, sizeof(answer), MSG_DONTWAIT);
	close(kernel);

	/* a closed socket has no inode and seems to be root's; for one that is gone, a listener on its port may be found */
	if (answer.head.nlmsg_type != SOCK_DIAG_BY_FAMILY || answer.body.idiag_inode == 0 ||
		answer.body.idiag_state == TCP_LISTEN)
		return std::nullopt;
	return answer.body.idiag_uid;
}

} // namespace queen::cli::ui
