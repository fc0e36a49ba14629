/*
 * fields.cpp: the fields of each type of line, in the order in which they are written. See fields.h.
 *
 * Only constants.
 */
#include "transfer/fields.h"

#include "message/dead_letters.h"
#include "timer_store/timer_rules.h"
#include "workqueue/end/history.h"
#include "workqueue/steps/link_rows.h"

namespace queen
{

/* A namespace of their own, because the kind "text" would hide the server's type from the rest of the folder. */
namespace line_format
{

using enum FieldKind;

constexpr bool required = true;
constexpr bool optional = false;

/* Leaves room for all that will ever be pushed after it. */
constexpr int64 max_offset = INT64CONST(1) << 62;

/* Far above max_deliveries, and far from overflowing. */
constexpr int64 max_deliveries = 1000000000;

/* The fifth failure makes a timer a dead letter. */
constexpr int64 max_timer_failures = 4;

/* Finding a rule's next time takes a step for each, and cannot be interrupted. */
constexpr int64 max_ahead = 1000000;

static_assert(cron_line_next_id == rule_cols && max_line_columns > cron_line_next_id);
static_assert((int) job_line_crashes >= message_cols && (int) job_line_has_steps >= dead_cols);

constexpr Field queue_fields[] = {
	{"format", queue_line_format, FieldKind::text, required},
	{"version", queue_line_version, integer, required, 1, PG_INT32_MAX},
	{"export_id", queue_line_export_id, uuid, required},
	{"exported_at", queue_line_exported_at, time},
	{"queue", queue_line_name, name, required},
	{"kind", queue_line_kind, name, required},
	{"created_at", queue_line_created_at, time},
	{"options", queue_line_options, object},
	{"declared", queue_line_declared, object},
	{"paused", queue_line_paused, boolean},
	{"first_offset", queue_line_first_offset, bigint, optional, 0, max_offset},
	{"library_defaults", queue_line_library_defaults, object},
};

constexpr Field group_fields[] = {
	{"consumer_group", group_line_name, name, required},
	{"start_at", group_line_start_at, far_time},
	{"paused", group_line_paused, boolean},
	{"expires", group_line_expires, seconds, optional, USECS_PER_MINUTE, max_retention},
	{"library_defaults", group_line_library_defaults, object},
};

constexpr Field key_limit_fields[] = {
	{"key", key_limit_line_key, name, required},
	{"options", key_limit_line_options, object, required},
};

constexpr Field partition_fields[] = {
	{"partition", partition_line_name, name, required},
	{"first_offset", partition_line_first_offset, bigint, optional, 0, max_offset},
	{"deleted_until", partition_line_deleted_until, time},
};

constexpr Field message_fields[] = {
	{"partition", message_line_partition, name, required},
	{"msg_offset", message_line_offset, bigint, required, 0, max_offset},
	{"message_id", message_line_id, id, required},
	{"enqueued_at", message_line_enqueued_at, time, required},
	{"to_group_only", message_line_to_group_only, boolean},
	{"headers", message_line_headers, object},
	{"message", message_line_message, message},
	{"payload", message_line_payload, payload},
};

constexpr Field position_fields[] = {
	{"partition", position_line_partition, name, required},
	{"consumer_group", position_line_group, name, required},
	{"committed", position_line_committed, bigint, required, -1, max_offset},
	{"has_completed", position_line_has_completed, boolean},
	{"attempt_offset", position_line_attempt_offset, bigint, optional, -1, max_offset},
	{"attempts", position_line_attempts, bigint, optional, 0, max_deliveries},
	{"delivered_to", position_line_delivered_to, bigint, optional, -1, max_offset},
	{"crashes", position_line_crashes, integer, optional, 0, max_attempts_limit},
	{"retry_at", position_line_retry_at, time},
	{"last_error", position_line_last_error, FieldKind::text},
	{"replay_from", position_line_replay_from, bigint, optional, 0, max_offset},
	{"replay_to", position_line_replay_to, bigint, optional, 0, max_offset},
};

constexpr Field dedup_key_fields[] = {
	{"partition", dedup_line_partition, name},
	{"hash", dedup_line_hash, uuid, required},
	{"message_id", dedup_line_message_id, id, required},
	{"enqueued_at", dedup_line_at, time, required},
};

constexpr Field job_fields[] = {
	{"message_id", message_col_id, id, required},
	{"state", message_col_state, name, required},
	{"priority", message_col_priority, priority, required},
	{"attempts", message_col_attempts, smallint, required, 0, max_attempts_limit},
	{"enqueued_at", message_col_enqueued_at, time, required},
	{"expires_at", message_col_expires_at, far_time, required},
	{"ttl_chosen", message_col_ttl_chosen, boolean},
	{"started_at", message_col_delivered_at, time},
	{"run_at", message_col_visible_at, far_time},
	{"crashes", job_line_crashes, integer, optional, 0, max_attempts_limit},
	{"once", job_line_once, boolean},
	{"uncounted", job_line_uncounted, integer, optional, 0, max_attempts_limit},
	{"requeued", job_line_requeued, boolean},
	{"regained", job_line_regained, boolean},
	{"last_error", message_col_last_error, FieldKind::text},
	{"dedup_hash", message_col_dedup_hash, uuid},
	{"has_steps", job_line_has_steps, boolean},
	{"is_needed", job_line_is_needed, boolean},
	{"needs_unmet", job_line_needs_unmet, boolean},
	{"compensates", job_line_compensates, boolean},
	{"cancelled", job_line_cancelled, boolean},
	{"is_compensating", job_line_is_compensating, boolean},
	{"awaited_step", message_col_awaited_step, step},
	{"wakes_on_any", job_line_wakes_on_any, boolean},
	{"headers", message_col_headers, object},
	{"message", message_col_message, message},
	{"payload", message_col_payload, payload},
};

constexpr Field job_note_fields[] = {
	{"message_id", note_line_message_id, id, required},
	{"note", note_line_note, name, required},
};

constexpr Field finished_job_fields[] = {
	{"message_id", finished_col_message_id, id, required},
	{"state", finished_col_state, name, required},
	{"priority", finished_col_priority, priority, required},
	{"attempts", finished_col_attempts, smallint, required, 0, max_attempts_limit},
	{"enqueued_at", finished_col_enqueued_at, far_time, required},
	{"started_at", finished_col_started_at, time},
	{"finished_at", finished_col_finished_at, time, required},
	{"pid", finished_col_pid, integer, optional, 0, PG_INT32_MAX},
	{"application_name", finished_col_application_name, FieldKind::text},
	{"role_name", finished_col_role_name, FieldKind::text},
	{"last_error", finished_col_last_error, FieldKind::text},
	{"result", finished_col_result, json},
	{"headers", finished_col_headers, object},
	{"message", finished_col_message, message},
	{"payload", finished_col_payload, payload},
};

constexpr Field attempt_fields[] = {
	{"message_id", attempt_col_message_id, id, required},
	{"serial", attempt_col_serial, bigint, required, 1, max_offset},
	{"attempt", attempt_col_attempt, integer, required, 0, max_deliveries},
	{"outcome", attempt_col_outcome, name, required},
	{"started_at", attempt_col_started_at, time},
	{"ended_at", attempt_col_ended_at, time, required},
	{"pid", attempt_col_pid, integer, optional, 0, PG_INT32_MAX},
	{"application_name", attempt_col_application_name, FieldKind::text},
	{"role_name", attempt_col_role_name, FieldKind::text},
	{"error", attempt_col_error, FieldKind::text},
};

constexpr Field step_fields[] = {
	{"message_id", step_col_job_id, id, required},
	{"step", step_col_step, step},
	{"kind", step_col_kind, name, required},
	{"created_at", step_col_created_at, time, required},
	{"deadline", step_col_deadline, time},
	{"written_at", step_col_written_at, time},
	{"total", step_col_total, integer, optional, 0, PG_INT32_MAX},
	{"ended", step_col_ended, integer, optional, 0, PG_INT32_MAX},
	{"completed", step_col_completed, integer, optional, 0, PG_INT32_MAX},
	{"outcome", step_col_outcome, name},
	{"failure", step_col_failure, FieldKind::text},
	{"result", step_col_result, json},
};

constexpr Field link_fields[] = {
	{"message_id", link_col_job_id, id, required}, {"step", link_col_step, name, required},
	{"need_id", link_col_need_id, id, required},   {"name", link_col_need_name, name},
	{"strict", link_col_is_strict, boolean},	   {"dead_since", link_col_dead_since, time},
	{"outcome", link_col_need_end, name},
};

constexpr Field timer_fields[] = {
	{"timer_key", timer_col_key, name, required},
	{"message_id", timer_col_message_id, id, required},
	{"partition", timer_col_partition, name, required},
	{"deliver_at", timer_col_deliver_at, far_time, required},
	{"priority", timer_col_priority, priority},
	{"ttl", timer_col_ttl, seconds, optional, 1, PG_INT64_MAX / 2},
	{"attempts", timer_col_attempts, integer, required, 0, max_timer_failures},
	{"retry_at", timer_col_retry_at, far_time},
	{"last_error", timer_col_last_error, FieldKind::text},
	{"created_at", timer_col_created_at, time, required},
	{"updated_at", timer_col_updated_at, time, required},
	{"dedup_hash", timer_col_dedup_hash, uuid},
	{"headers", timer_col_headers, object},
	{"message", timer_col_message, message},
	{"payload", timer_col_payload, payload},
};

constexpr Field cron_fields[] = {
	{"timer_key", rule_col_key, name, required},
	{"cron", rule_col_cron, FieldKind::text, required},
	{"timezone", rule_col_timezone, name, required},
	{"misfire", rule_col_misfire, name, required},
	{"partition", rule_col_partition, name, required},
	{"options", rule_col_options, object},
	{"anchor_at", rule_col_anchor_at, time, required},
	{"next_at", rule_col_next_at, far_time},
	{"next_message_id", cron_line_next_id, id},
	{"last_at", rule_col_last_at, far_time},
	{"last_message_id", rule_col_last_id, id},
	{"ahead", rule_col_ahead, integer, optional, 0, max_ahead},
	{"skipped", rule_col_skipped, bigint, optional, 0, max_offset},
	{"last_skipped_at", rule_col_last_skipped_at, far_time},
	{"created_at", rule_col_created_at, time, required},
	{"updated_at", rule_col_updated_at, time, required},
	{"headers", rule_col_headers, object},
	{"message", rule_col_message, message},
	{"payload", rule_col_payload, payload},
};

constexpr Field dead_letter_fields[] = {
	{"message_id", dead_col_message_id, id, required},
	{"kind", dead_col_kind, name, required},
	{"partition", dead_col_partition, name},
	{"consumer_group", dead_col_consumer_group, name},
	{"msg_offset", dead_col_msg_offset, bigint, optional, 0, max_offset},
	{"timer_key", dead_col_timer_key, name},
	{"priority", dead_col_priority, priority},
	{"attempts", dead_col_attempts, integer, required, 0, PG_INT32_MAX},
	{"error", dead_col_error, FieldKind::text},
	{"enqueued_at", dead_col_enqueued_at, far_time, required},
	{"dead_at", dead_col_dead_at, time, required},
	{"dedup_hash", dead_col_dedup_hash, uuid},
	{"has_steps", job_line_has_steps, boolean},
	{"is_needed", job_line_is_needed, boolean},
	{"needs_unmet", job_line_needs_unmet, boolean},
	{"compensates", job_line_compensates, boolean},
	{"cancelled", job_line_cancelled, boolean},
	{"is_compensating", job_line_is_compensating, boolean},
	{"headers", dead_col_headers, object},
	{"message", dead_col_message, message},
	{"payload", dead_col_payload, payload},
};

constexpr Field end_fields[] = {{"counts", end_line_counts, object, required}};

} // namespace line_format

constinit const LineFields line_fields[] = {
	{"queue", line_format::queue_fields},
	{"group", line_format::group_fields},
	{"key_limit", line_format::key_limit_fields},
	{"partition", line_format::partition_fields},
	{"message", line_format::message_fields},
	{"erased", std::span(line_format::message_fields).first(message_line_enqueued_at + 1)},
	{"position", line_format::position_fields},
	{"dedup_key", line_format::dedup_key_fields},
	{"job", line_format::job_fields},
	{"job_note", line_format::job_note_fields},
	{"finished_job", line_format::finished_job_fields},
	{"attempt", line_format::attempt_fields},
	{"step", line_format::step_fields},
	{"link", line_format::link_fields},
	{"timer", line_format::timer_fields},
	{"cron", line_format::cron_fields},
	{"dead_letter", line_format::dead_letter_fields},
	{"end", line_format::end_fields},
};

} // namespace queen
