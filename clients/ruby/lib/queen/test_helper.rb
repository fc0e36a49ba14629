# frozen_string_literal: true

require "queen"

module Queen
  # Lets a test see and run the jobs that are in queen, also inside a transaction that rolls back.
  module TestHelper
    include ActiveJob::TestHelper

    EnqueuedJob = Struct.new(:job_class, :args, :queue, :id, :state, :priority, :key, :headers, :run_at, :error,
                             keyword_init: true)

    LIST = <<~SQL
      SELECT queue, message_id::text, state, priority, key, headers::text, last_error, message::text,
        encode(payload, 'base64') AS payload, extract(epoch FROM run_at)::float8 AS run_at, resume_after
      FROM queen.list_jobs($1, $2, after => $3, max_rows => $4)
    SQL
    DEQUEUE = <<~SQL
      SELECT queue, message_id::text, receipt::text AS token, message::text, encode(payload, 'base64') AS payload,
        headers::text, attempt, queen.idempotency_key(message_id, headers)::text AS idempotency_key, 3600 AS duration
      FROM queen.dequeue($1, visibility => '1 hour')
    SQL
    MOST_RUNS = 100
    private_constant :LIST, :DEQUEUE, :MOST_RUNS

    # Active Job's helpers would otherwise replace the adapter.
    def queue_adapter_for_test
      ActiveJob::QueueAdapters::QueenAdapter.new
    end

    def queen_jobs(job_class = nil, queue: nil, state: "ready, scheduled, retrying")
      jobs = queen_queues(queue).flat_map { |name| queen_rows(name, state) }.filter_map { |row| queen_job(row) }
      job_class ? jobs.select { |job| job.job_class == job_class.to_s } : jobs
    end

    # The expectations are members of EnqueuedJob, and are compared with ===.
    def assert_queen_enqueued(job_class, count: nil, **expected)
      jobs = queen_jobs
      found = jobs.select do |job|
        job.job_class == job_class.to_s && expected.all? { |name, value| value === job[name] } # rubocop:disable Style/CaseEquality
      end
      assert count ? found.size == count : found.any?,
             -> { "Expected #{count || 'a'} #{job_class} with #{expected}, found #{found.size} in #{jobs.map(&:to_h)}" }
      found
    end

    def refute_queen_enqueued(job_class, **expected)
      assert_queen_enqueued(job_class, count: 0, **expected)
    end

    # Runs the jobs that are ready and those that they enqueue, and returns their number. An error that would be retried
    # or make a dead letter is recorded, and then raised.
    def perform_queen_jobs(queue: nil, scheduled: false)
      if scheduled
        queen_jobs(queue:, state: "scheduled, retrying").each do |job|
          Database.query("SELECT queen.run_job($1, $2::uuid)", job.queue, job.id)
        end
      end
      runs = Hash.new(0)
      while (job = queen_next_job(queue))
        queen_perform(job)
        next if (runs[job.deliveries.first.idempotency_key] += 1) < MOST_RUNS

        raise Error, "job #{job.message_id} has run #{MOST_RUNS} times: it keeps asking to run again without a delay"
      end
      runs.values.sum
    end

    private

    # Active Job's helpers clear the test adapter's lists before each test.
    def clear_enqueued_jobs; end
    def clear_performed_jobs; end

    def queen_queues(queue)
      names = Database.query("SELECT queue FROM queen.describe_queues() WHERE kind = 'work'").pluck("queue")
      queue ? names & [queue.to_s] : names
    end

    def queen_rows(queue, state)
      rows = []
      while (page = Database.query(LIST, queue, state.to_s, rows.last&.fetch("resume_after"), 1000)).any?
        rows.concat(page)
      end
      rows
    end

    def queen_job(row)
      delivery = Delivery.new(row)
      data = Performer.decode(delivery) or return
      EnqueuedJob.new(job_class: data["job_class"], args: ActiveJob::Arguments.deserialize(data.fetch("arguments", [])),
                      id: delivery.message_id, headers: delivery.headers, error: row["last_error"],
                      run_at: row["run_at"] && Time.zone.at(row["run_at"]),
                      **row.slice("queue", "state", "priority", "key").symbolize_keys)
    end

    # Queues of other workers are left alone.
    def queen_next_job(queue)
      names = queen_queues(queue).lazy.select do |name|
        Database.query(LIST, name, "ready", nil, 1).any? { |row| Performer.decode(Delivery.new(row)) }
      end
      row = names.filter_map { |name| Database.query(DEQUEUE, name).first }.first
      row && Worker::Lease.new([row], Process.clock_gettime(Process::CLOCK_MONOTONIC))
    end

    def queen_perform(lease)
      delivery = lease.deliveries.first
      begin
        Performer.perform(delivery)
        lease.outcome = Outcome.new(:complete, delivery)
      rescue StandardError => e
        lease.outcome = Outcome.of_error(delivery, e)
      end
      Worker::Recorder.new(Database).record_job(lease.token, lease.outcome)
      raise lease.outcome.error if %i[retry fail].include?(lease.outcome.kind)
    end
  end
end
