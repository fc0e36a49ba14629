/*
 * step_budget.h: how much one step of a cleanup may still delete before it commits. Never raises.
 */
#ifndef QUEEN_SERVER_TABLES_STEP_BUDGET_H
#define QUEEN_SERVER_TABLES_STEP_BUDGET_H

#include "server/pg.h"

namespace queen
{

struct StepBudget
{
	int max_rows;
	TimestampTz end;
	int deleted = 0;

	/* The first row is allowed however late it is: a step that deletes nothing is taken to wait for a lock. */
	bool
	allows_row() const
	{
		return deleted == 0 || (deleted < max_rows && GetCurrentTimestamp() < end);
	}
};

} // namespace queen

#endif
