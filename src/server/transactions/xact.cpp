/*
 * xact.cpp: the one file that registers transaction callbacks.
 *
 * The server calls the most recently registered callback first. postgres_fdw registers its own on first use, and
 * commits on remote servers in PRE_COMMIT; a later error in our flush would leave those commits standing. So we
 * register ours again just before PRE_COMMIT, in the cleanup of a portal that exists only for this purpose.
 *
 * PRE_COMMIT and PRE_PREPARE may raise. All other events never raise, allocate, wait or read a catalog: an error in
 * COMMIT takes the cluster down. Runs in every process that has loaded the library and runs transactions.
 */
#include "server/transactions/xact.h"

#include "server/transactions/test_mode.h"

namespace queen
{

namespace
{

constexpr int stages = (int) TransactionStage::count;

constinit const TransactionParticipant *participants[stages] = {};
constinit bool touched = false;
constinit bool flushing = false;
/* Closing this portal moves our callback to the front. May be null. */
constinit Portal first_portal = nullptr;

template <typename Callback, typename... Args>
void
call_all(Callback TransactionParticipant::*callback, Args... args)
{
	for (const TransactionParticipant *p : participants)
		if (p != nullptr && p->*callback != nullptr)
			(p->*callback)(args...);
}

void
begin_flush()
{
	flushing = true;
	/* another library's callback was the first in this transaction to call us, after portals were closed */
	if (first_portal != nullptr)
		PortalDrop(first_portal, true);
}

void
flush_all()
{
	begin_flush();
	call_all(&TransactionParticipant::flush);
}

void
end_all(bool committed)
{
	touched = false;
	flushing = false;
	test_mode.was_on = false;
	test_mode.rollbacks += !committed;
	call_all(&TransactionParticipant::ended, committed);
}

/*
 * What was taken, acknowledged or configured has effects at the end of the transaction that another session
 * would have to apply; pushes have none once they are written.
 */
void
prepare_all()
{
	if (touched)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has used queen for anything but pushes"),
						errhint("Commit it in one phase.")));
	begin_flush();
	call_all(&TransactionParticipant::prepare);
}

} // namespace

static void
queen_xact_callback(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			flush_all();
			break;
		case XACT_EVENT_PRE_PREPARE:
			prepare_all();
			break;
		case XACT_EVENT_COMMIT:
			end_all(true);
			break;
		case XACT_EVENT_ABORT:
		case XACT_EVENT_PREPARE:
			end_all(false);
			break;
		case XACT_EVENT_PARALLEL_PRE_COMMIT:
		case XACT_EVENT_PARALLEL_COMMIT:
		case XACT_EVENT_PARALLEL_ABORT:
			/* a parallel worker can have called nothing of ours that writes */
			break;
	}
}

/* Runs in a commit, in an abort, where nothing may fail, and in CLOSE ALL, where it does no harm. */
static void
queen_portal_cleanup(Portal portal)
{
	portal->cleanup = nullptr;
	first_portal = nullptr;
	/* while the server calls callbacks, its list must stay as it is */
	if (flushing || !IsTransactionState())
		return;
	UnregisterXactCallback(queen_xact_callback, nullptr);
	RegisterXactCallback(queen_xact_callback, nullptr);
}

static void
queen_resource_release(ResourceReleasePhase phase, bool committed, bool top_level, void *arg)
{
	if (phase == RESOURCE_RELEASE_AFTER_LOCKS && top_level)
		call_all(&TransactionParticipant::released);
}

static void
queen_subxact_callback(SubXactEvent event, SubTransactionId self, SubTransactionId parent, void *arg)
{
	if (event == SUBXACT_EVENT_COMMIT_SUB)
		call_all(&TransactionParticipant::sub_committed, self, parent);
	else if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		test_mode.rollbacks++;
		call_all(&TransactionParticipant::sub_aborted, self);
	}
}

void
transaction_init()
{
	RegisterResourceReleaseCallback(queen_resource_release, nullptr);
	RegisterXactCallback(queen_xact_callback, nullptr);
	RegisterSubXactCallback(queen_subxact_callback, nullptr);
}

void
transaction_join(TransactionStage stage, const TransactionParticipant *participant)
{
	Assert(participants[(int) stage] == nullptr || participants[(int) stage] == participant);
	participants[(int) stage] = participant;
}

void
transaction_flush_first()
{
	Assert(IsTransactionState());
	if (first_portal != nullptr || flushing)
		return;
	/* a name that no user's cursor would have */
	first_portal = CreatePortal("queen: flush before other callbacks", true, true);
	first_portal->visible = false;
	first_portal->cleanup = queen_portal_cleanup;
	/* a finished portal cannot be run, and does not prevent COPY FREEZE */
	first_portal->status = PORTAL_DONE;
}

void
transaction_touched()
{
	touched = true;
}

bool
transaction_flushing()
{
	return flushing;
}

} // namespace queen
