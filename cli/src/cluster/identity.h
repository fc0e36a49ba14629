/*
 * identity.h: the role and tenant of a session. A login may get other ones on a node than on the proxy.
 */
#ifndef QUEEN_CLI_CLUSTER_IDENTITY_H
#define QUEEN_CLI_CLUSTER_IDENTITY_H

#include "db/connection.h"

namespace queen::cli
{

class Identity
{
  public:
	explicit Identity(Connection &connection);

	/* Sets what differs, or throws. Behind a pooler it sets nothing, since that would reach other clients. */
	void give_to(Connection &node) const;

  private:
	std::string role_;
	std::string tenant_; /* as it is set, which may be empty */
	std::string tenant_id_;
	bool is_pooled_;
};

} // namespace queen::cli

#endif
