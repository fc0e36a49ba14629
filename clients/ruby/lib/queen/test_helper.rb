# frozen_string_literal: true

require "queen"
require "queen/test_clock"
require "queen/test_events"
require "queen/test_mishaps"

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
    # No heartbeats run here, and a test may stop in a debugger.
    LEASE_TIME = 3600
    PROLONG = "SELECT queen.change_visibility($1::uuid, $2::uuid, $3::interval)::text"
    WAKE = "SELECT queen.run_job(queue, message_id) FROM queen.get_job($1, $2::uuid) " \
           "WHERE wait_reason IN ('sleep', 'signal', 'cancelling') AND wait_until IS NOT NULL"
    MOST_RUNS = 100
    private_constant :LIST, :LEASE_TIME, :PROLONG, :WAKE, :MOST_RUNS

    # Active Job's helpers would otherwise replace the adapter.
    def queue_adapter_for_test
      queen_clock.adapter
    end

    def queen_jobs(job_class = nil, queue: nil, state: "ready, scheduled, retrying")
      jobs = queen_list(queue, state).map { |row, data| queen_job(row, data) }
      job_class ? jobs.select { |job| job.job_class == job_class.to_s } : jobs
    end

    # The expectations are members of EnqueuedJob, and are compared with ===.
    def assert_queen_enqueued(job_class, count: nil, **expected)
      expected.assert_valid_keys(EnqueuedJob.members)
      jobs = queen_jobs(state: "ready, scheduled, retrying, waiting")
      found = jobs.select do |job|
        job.job_class == job_class.to_s && expected.all? { |name, value| queen_match?(name, value, job[name]) }
      end
      assert count ? found.size == count : found.any?,
             -> { "Expected #{count || 'a'} #{job_class} with #{expected}, found #{found.size} in #{jobs.map(&:to_h)}" }
      found
    end

    def refute_queen_enqueued(job_class, **expected)
      assert_queen_enqueued(job_class, count: 0, **expected)
    end

    # Runs the jobs that are due, the consumers of events, and what those send, and returns the number of runs. An error
    # that would be retried or make a dead letter is recorded, and then raised.
    # It also raises if a job runs 100 times. Time limits do not apply. After travel, jobs past their ttl are cancelled.
    # +cancel_at+ and +time_out+ name a step or wait.
    def perform_queen_jobs(queue: nil, scheduled: false, cancel_at: nil, time_out: nil)
      mishaps = TestMishaps.new(cancel_at, time_out)
      events = TestEvents.new(queue)
      queen_prepare(queue, events, mishaps)
      queen_hasten(queue) if scheduled
      queen_catch_up(queue)
      runs = Hash.new(0)
      while (delivery = queen_run_next(queue, mishaps) || events.run_next)
        next if (runs[[delivery.idempotency_key, delivery.group, delivery.awaited&.first]] += 1) < MOST_RUNS

        raise Error, "#{delivery.label} has run #{MOST_RUNS} times: it keeps asking to run again without a delay"
      end
      mishaps.check
      runs.values.sum
    end

    private

    def queen_prepare(queue, events, mishaps)
      queen_list(queue, "waiting").each { |row, _| mishaps.strike(row["queue"], row["message_id"]) } if mishaps.any?
      return if queen_queues(queue).any? || events.consumers.any?

      named = " named #{queue.to_s.inspect}" if queue
      Notice.write(:warn, "perform_queen_jobs has nothing to run: no work queue#{named}, and no consumer of such a log")
    end

    # Returns the delivery of the job that it has run, or nil.
    def queen_run_next(queue, mishaps)
      lease = queen_next_job(queue) || (queen_catch_up(queue) && queen_next_job(queue)) or return
      lease.current.tap do |delivery|
        delivery.mishaps = mishaps
        queen_perform(lease)
        mishaps.strike(delivery.queue, delivery.message_id) if mishaps.any? && delivery.awaited
      end
    end

    # Active Job's helpers clear the test adapter's lists before each test.
    def clear_enqueued_jobs; end
    def clear_performed_jobs; end

    def queen_clock
      @queen_clock ||= TestClock.new
    end

    # Names may be given as they are for enqueueing. Otherwise a refutation would always hold.
    def queen_match?(member, expected, actual)
      return true if expected === actual # rubocop:disable Style/CaseEquality

      case member
      when :queue then expected && queen_names(expected).include?(actual)
      when :key, :state then expected.present? && Codec.name(expected) == actual
      when :priority then (expected.is_a?(Integer) ? NewJob.priority_of(expected) : expected.to_s) == actual
      when :headers then expected.is_a?(Hash) && expected.as_json == actual
      end
    end

    def queen_names(queue)
      [queue.to_s, ActiveJob::Base.queue_name_from_part(queue)]
    end

    def queen_hasten(queue)
      queen_list(queue, "scheduled, retrying").each { |row, _| queen_call("run_job", row) }
      queen_list(queue, "waiting").each { |row, _| Database.query(WAKE, *row.values_at("queue", "message_id")) }
    end

    def queen_time_out(queue)
      queen_list(queue, "waiting").each do |row, _|
        queen_call("run_job", row) if queen_clock.timed_out?(row["message_id"])
      end
    end

    # Does what the server would have done in the time that the test has skipped. Returns whether there is any.
    def queen_catch_up(queue)
      return false unless queen_clock.travelling?

      queen_time_out(queue)
      queen_list(queue, "ready, scheduled, retrying").each do |row, data|
        due = queen_due_at(row, data) or next
        ttl = data.dig("queen", "ttl")
        next queen_call("cancel_job", row) if ttl && queen_clock.reached?((due + ttl).ceil)

        queen_call("run_job", row) if row["state"] != "ready" && queen_clock.reached?(due)
      end
      true
    end

    def queen_due_at(row, data)
      queen_clock.due_at(data["job_id"] || row["message_id"]) || row["run_at"]
    end

    def queen_call(function, row)
      Database.query("SELECT queen.#{function}($1, $2::uuid)", *row.values_at("queue", "message_id"))
    end

    # Returns the row and Active Job's hash of each job.
    def queen_list(queue, state)
      rows = queen_queues(queue).flat_map { |name| queen_rows(name, state) }
      rows.map { |row| [row, Performer.peek(Delivery.new(row))] }.select(&:last)
    end

    def queen_queues(queue)
      names = Database.query("SELECT queue FROM queen.describe_queues() WHERE kind = 'work'").pluck("queue")
      queue ? names & queen_names(queue) : names
    end

    def queen_rows(queue, state)
      rows = []
      while (page = Database.query(LIST, queue, state.to_s, rows.last&.fetch("resume_after"), 1000)).any?
        rows.concat(page)
      end
      rows
    end

    def queen_job(row, data)
      delivery = Delivery.new(row)
      EnqueuedJob.new(job_class: data["job_class"], args: ActiveJob::Arguments.deserialize(data.fetch("arguments", [])),
                      id: delivery.message_id, headers: delivery.headers.except(NewJob::TYPE), error: row["last_error"],
                      run_at: row["run_at"] && Time.zone.at(queen_due_at(row, data)),
                      **row.slice("queue", "state", "priority", "key").symbolize_keys)
    end

    # Queues of other workers are left alone. A job that cannot be decoded is taken, so that the test learns of it.
    def queen_next_job(queue)
      # Even a take of nothing makes those jobs ready whose needs have ended.
      protocol = Worker::Protocol.new(Database).tap { _1.take([], 0, []) }
      names = queen_queues(queue).lazy.select do |name|
        Database.query(LIST, name, "ready", nil, 1).any? { |row| !Performer.peek(Delivery.new(row)).nil? }
      end
      taken = names.filter_map { |name| protocol.take_for_test([name, nil]) }.first or return
      Database.value(PROLONG, taken["id"], taken["lease"], Codec.interval(LEASE_TIME))
      Worker::Lease.new(taken.merge("lease_ms" => LEASE_TIME * 1000), Process.clock_gettime(Process::CLOCK_MONOTONIC))
    end

    def queen_perform(lease)
      outcome = queen_outcome(lease.current)
      answer = Worker::Completion.report(outcome, lease.token, Pools.home)
      return if outcome.error.nil? || outcome.kind == :interrupt

      job_id = (Performer.peek(lease.current) || {})["job_id"] || lease.current.message_id
      queen_clock.note(job_id, Time.now.to_f + (outcome.delay || (answer["delay_ms"].to_f / 1000)))
      raise outcome.error if outcome.kind != :postpone || outcome.error.is_a?(UnknownJobClass)
    end

    def queen_outcome(delivery)
      Performer.perform(delivery)
      queen_clock.note_wait(delivery.message_id, *delivery.awaited) if delivery.awaited
      Outcome.of_return(delivery)
    rescue StandardError, Interrupt => e
      Outcome.of_error(delivery, e)
    end
  end
end
