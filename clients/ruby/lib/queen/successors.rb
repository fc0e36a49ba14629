# frozen_string_literal: true

module Queen
  # A retry of Active Job has another message, so it is a new job in queen: the successor of the one that failed.
  #
  # A session is the worker's own, or Database for the application's transaction.
  module Successors
    # Has the id of the first job.
    HEADER = "retry_of"

    ADD = "SELECT message_id::text FROM queen.enqueue_many($1, $2::jsonb) WHERE duplicate"
    WAITING = "SELECT state FROM queen.get_job($1, $2::uuid) WHERE state IN ('scheduled', 'ready', 'retrying')"

    # Giving a replaced job back ends it.
    END_REPLACED = "SELECT (SELECT queen.requeue(message_id, $2::uuid) FROM queen.get_job($3, $1::uuid) " \
                   "WHERE wait_reason = 'replacing')"

    # The result tells the history that the job has not succeeded. A queue without a history would warn of it.
    COMPLETE = <<~SQL
      SELECT CASE WHEN EXISTS (SELECT FROM queen.describe_queues($3) WHERE options ->> 'keep_finished' <> 'off')
        THEN queen.complete($1::uuid, $2::uuid, $4::jsonb) ELSE queen.acknowledge($1::uuid, $2::uuid) END
    SQL

    # Asks first, since a missing right would abort the caller's transaction.
    MAY_SEARCH = "SELECT bool_and(has_function_privilege(oid, 'EXECUTE')) FROM pg_proc " \
                 "WHERE pronamespace = 'queen'::regnamespace AND proname IN ('describe_queues', 'list_jobs')"
    SEARCH = <<~SQL.freeze
      SELECT to_json(j)::text
      FROM queen.describe_queues($1) q, queen.list_jobs(q.queue, $3, max_rows => $4, max_examined => 2147483647,
        headers => jsonb_build_object('#{HEADER}', $2::uuid)) j
      WHERE j.result -> 'retried' IS NULL LIMIT 1
    SQL

    class << self
      # Completes a job and adds its successors, and returns whether it was still this worker's. A cancelled job could
      # still be completed, but its heartbeat fails, so it gets no successor. Nor does one that has been replaced.
      def replace(session, delivery, receipt)
        job = [delivery.message_id, receipt]
        return true if session.done?(END_REPLACED, *job, delivery.queue)

        result = { retried: true, error: delivery.successors.first.fields.dig(:headers, "last_error") }.compact
        held = session.done?("SELECT queen.change_visibility($1::uuid, $2::uuid, '1 minute') IS NOT NULL", *job) &&
               session.done?(COMPLETE, *job, delivery.queue, Codec.generate(result))
        delivery.successors.each { |successor| add(session, successor) } if held
        held
      end

      # Returns the columns of the job, or of its latest successor in the same queue.
      def latest(queue, id)
        json = Database.value("SELECT to_json(j)::text FROM queen.get_job($1, $2::uuid) j", queue, id)
        job = json && Codec.parse(json)
        return job if (job && !retried?(job)) || !Database.value(MAY_SEARCH)

        json = Database.value(SEARCH, queue, id, "scheduled, ready, running, retrying, dead", 1)
        json ||= Database.value(SEARCH, queue, id, "completed, cancelled, expired, replaced", 1000) if job
        json ? Codec.parse(json) : job
      end

      # A dedup_key can outlive its job (dedup_until = window). Only a duplicate that is yet to run stands for a retry.
      def add(session, job)
        twin = session.value(ADD, job.queue, Codec.generate([job.fields]))
        return if twin.nil? || session.value(WAITING, job.queue, twin)

        session.value(ADD, job.queue, Codec.generate([job.fields.except(:dedup_key)]))
      end

      private

      def retried?(job)
        job["result"].is_a?(Hash) && job["result"].key?("retried")
      end
    end
  end
end
