/*
 * import_settings.cpp: importing a queue's options, its pause and the limits of its keys. See import.h.
 *
 * Raises. The caller has locked the queue's row. Runs in backends.
 */

#include "admin/declarations.h"
#include "admin/key_limits.h"
#include "server/calls/json.h"
#include "transfer/import.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

void
take_settings(QueueRow *queue, const Line *line)
{
	if (line->has(queue_line_library_defaults) && queue->kind == QueueKind::work)
		(void) declaration_set_defaults(queue,
										library_defaults_parse(queue->kind, line->jsonb(queue_line_library_defaults)));
	if (line->has(queue_line_declared))
		(void) declaration_merge(queue, line->jsonb(queue_line_declared), true, false);
	if (line->has(queue_line_options))
		declaration_overrule(queue, line->jsonb(queue_line_options));
	/* a queue that was paused to await the import stays so */
	queue->paused |= line->is_true(queue_line_paused);
	queue->values[queue_col_paused] = BoolGetDatum(queue->paused);
}

/* The options that were in force in the exported queue. */
Jsonb *
exported_options(QueueRow queue, const Line *line)
{
	std::fill(queue.nulls + queue_col_first_option, queue.nulls + queue_col_paused, true);
	queue.nulls[queue_col_more_options] = true;
	queue_options_read(&queue);
	take_settings(&queue, line);
	return DatumGetJsonbP(queue_options_jsonb(&queue));
}

/* A shorter retention, for example, would delete what has just arrived. */
void
report_options(const QueueRow *before, const QueueRow *queue, const Line *line)
{
	Jsonb *exported = exported_options(*queue, line);
	Jsonb *earlier = DatumGetJsonbP(queue_options_jsonb(before));

	jsonb_each_member(DatumGetJsonbP(queue_options_jsonb(queue)), [&](const char *name, JsonbValue *value) {
		const char *in_force = json_of(value);
		const char *in_export = json_of(jsonb_member(exported, name));
		const char *was = json_of(jsonb_member(earlier, name));

		if (strcmp(in_force, in_export) != 0)
			ereport(WARNING, (errmsg("option \"%s\" of queue \"%s\" stays %s, although the exported queue had %s", name,
									 queue->name, in_force, in_export)));
		else if (strcmp(in_force, was) != 0 && queue_option_is_set(before, name))
			ereport(WARNING,
					(errmsg("option \"%s\" of queue \"%s\" changes from %s to %s", name, queue->name, was, in_force)));
	});
}

} // namespace

void
import_settings(QueueRow *queue, const Line *line, bool adds)
{
	const QueueRow before = *queue;

	if (!adds)
		take_settings(queue, line);
	report_options(&before, queue, line);
	if (line->is_true(queue_line_paused) && !queue->paused)
		ereport(WARNING, (errmsg("queue \"%s\" is not paused, although the exported one was", queue->name)));
}

void
import_key_limit(const Import *in, const Line *line)
{
	const Name key = line->name(key_limit_line_key);
	const ledger::Override own = override_find(in->queue.queue_id, key_hash_of(key));
	Jsonb *exported = line->jsonb(key_limit_line_options);

	if (own != ledger::no_override &&
		compareJsonbContainers(&DatumGetJsonbP(key_options_jsonb(own))->root, &exported->root) != 0)
		in->state->key_limit_conflicts++;
	if (!in->state->adds || own == ledger::no_override)
		(void) key_configure(name_from_cstring(in->queue.name), key, exported);
}

} // namespace queen
