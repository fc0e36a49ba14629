# frozen_string_literal: true

module Queen
  # A retry of Active Job is usually the same job in queen. It is a new one, the successor, if it goes to another queue,
  # has other options, or follows complete!. A job of a flow always stays the same.
  module Successors
    # Has the id of the first job.
    HEADER = "retry_of"
    # The header in which the server counts a job's retries. It removes it from a dead letter.
    COUNT = "queen_retries"

    # What a call of retry_job has asked for.
    Request = Struct.new(:job, :delay, :error, :moves, :in_flow, :paused, keyword_init: true)

    ADD = "SELECT message_id::text FROM queen.enqueue_many($1, $2::jsonb) WHERE duplicate"
    WAITING = "SELECT 1 FROM queen.get_job($1, $2::uuid) WHERE state IN ('scheduled', 'ready', 'retrying', 'waiting')"

    # Asks first, since a missing right would abort the caller's transaction.
    MAY_SEARCH = "SELECT bool_and(has_function_privilege(oid, 'EXECUTE')) FROM pg_proc " \
                 "WHERE pronamespace = 'queen'::regnamespace AND proname IN ('describe_queues', 'list_jobs')"
    SEARCH = <<~SQL.freeze
      SELECT to_json(j)::text
      FROM queen.describe_queues($1) q, queen.list_jobs(q.queue, $3, max_rows => $4, max_examined => 2147483647,
        headers => jsonb_build_object('#{HEADER}', $2::uuid)) j
      WHERE j.result -> 'retried' IS NULL ORDER BY j.message_id DESC LIMIT 1
    SQL

    class << self
      # Returns the columns of the job, or of its latest successor in the same queue.
      def latest(queue, id, pool)
        json = Database.value("SELECT to_json(j)::text FROM queen.get_job($1, $2::uuid) j", queue, id, pool:)
        job = json && Codec.parse(json)
        return job if (job && !retried?(job)) || !Database.value(MAY_SEARCH, pool:)

        json = Database.value(SEARCH, queue, id, "scheduled, ready, running, retrying, dead, waiting", 1, pool:)
        json ||= Database.value(SEARCH, queue, id, "completed, cancelled, expired, replaced", 1000, pool:) if job
        json ? Codec.parse(json) : job
      end

      def cancel(queue, id, force, pool)
        target = id
        loop do
          answer = Database.value("SELECT queen.cancel_job($1, $2::uuid, $3)", queue, target, force, pool:)
          return answer if answer.start_with?("cancel")

          successor = latest(queue, id, pool)&.fetch("message_id")
          return answer if successor.nil? || successor == target

          target = successor
        end
      end

      # A dedup_key can outlive its job (dedup_until = window). Only a duplicate that is yet to run stands for a retry.
      def add(job)
        Transactions.sending("enqueue_many") do |pool|
          twin = Database.value(ADD, job.queue, Codec.generate([job.fields]), pool:)
          next if twin.nil? || Database.value(WAITING, job.queue, twin, pool:)

          Database.value(ADD, job.queue, Codec.generate([job.fields.except(:dedup_key)]), pool:)
        end
      end

      private

      def retried?(job)
        return job["attempts"].to_i.positive? if job["state"] == "replaced"

        job["result"].is_a?(Hash) && job["result"].key?("retried")
      end
    end
  end
end
