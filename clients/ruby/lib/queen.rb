# frozen_string_literal: true

require "json"
require "logger"
require "socket"
require "timeout"
require "rails"
require "active_job"
require "active_record"
require "concurrent"
require "pg"

require "queen/version"
require "queen/errors"
require "queen/after_commit"
require "queen/codec"
require "queen/configuration"
require "queen/consumer"
require "queen/database"
require "queen/decimals"
require "queen/dedup"
require "queen/delivery"
require "queen/envelope"
require "queen/flow"
require "queen/job_failures"
require "queen/job"
require "queen/message"
require "queen/new_job"
require "queen/notice"
require "queen/own_transaction"
require "queen/pools"
require "queen/progress"
require "queen/result"
require "queen/step_attempts"
require "queen/step_calls"
require "queen/step_cancellation"
require "queen/step_error"
require "queen/step_failures"
require "queen/credentials"
require "queen/step_field"
require "queen/step_guard"
require "queen/step_limit"
require "queen/step_result"
require "queen/step_waits"
require "queen/step_way"
require "queen/step_work"
require "queen/steps"
require "queen/successors"
require "queen/tracing"
require "queen/transactions"
require "active_job/queue_adapters/queen_adapter"
require "queen/railtie"

# Jobs and ordered logs in PostgreSQL. These calls are part of Active Record's current transaction.
module Queen
  autoload :CLI, "queen/cli"
  autoload :Outcome, "queen/outcome"
  autoload :Performer, "queen/performer"
  autoload :TestHelper, "queen/test_helper"
  autoload :Worker, "queen/worker"

  PUSH = "SELECT queen.push($1, $2::jsonb, $3, $4::jsonb, $5, $6::interval, $7::timestamptz)::text"
  PUSH_WITH_WINDOW = "SELECT (queen.push_many($1, ARRAY[$2], ARRAY[$3], ARRAY[$4], ARRAY[$5], " \
                     "dedup_window => $6::interval))[1]::text"
  private_constant :PUSH, :PUSH_WITH_WINDOW

  class << self
    def config
      @config ||= Railtie.config.queen
    end

    # Enqueues plain JSON, for a worker that is not Active Job. Returns the job's id, or nil if it waits for a commit.
    # The message is stored by as_json, so a record with all its columns. The options are type, key, dedup_key,
    # dedup_window, on_duplicate, ttl, max_attempts, headers, delay, deliver_at, and priority (:high, :medium or :low).
    def enqueue(queue, message, **options)
      job = NewJob.build(queue, { message: Codec.plain(message) }, **options)
      NewJob.insert([job]) { |rows| rows.first.fetch("message_id") }
    end

    # Appends a message to a partition of a log queue. Returns the message's id, or nil if it waits for a commit.
    def push(queue, message, partition: "Default", headers: nil, dedup_key: nil, dedup_window: nil, delay: nil,
             deliver_at: nil)
      headers = Tracing.inject(Codec.plain(headers || {}))
      json = Codec.generate(Envelope.seal({ message: Codec.plain(message) }).fetch(:message))
      values = [Codec.name(queue), json, Codec.name(partition), (Codec.generate(headers) if headers.any?),
                dedup_key && Codec.name(dedup_key)]
      call = push_call(values, dedup_window, delay, deliver_at)
      Transactions.sending("push") { |pool| Database.value(*call, pool:) }
    end

    # Returns the columns of queen.job as a hash, or nil if the queue has no such job. Follows the retries of retry_on.
    # That works within the queue, needs the consumer privilege, and reads the whole queue if the first job is gone.
    # "progress" is nil, or a hash with "done", "total", "text" and "at".
    # Raises ArgumentError for anything but a provider_job_id, and fails if the queue does not exist.
    def get_job(queue, id)
      job = Transactions.reading { |pool| Successors.latest(Codec.name(queue), Codec.id(id), pool) }
      job && Envelope.peek_job(job).merge("progress" => Progress.read(job["headers"]))
    end

    # Returns "cancelled", "cancelling", "finished" or "absent". Finds the job as get_job does.
    def cancel_job(queue, id, force: false)
      Transactions.cancelling { |pool| Successors.cancel(Codec.name(queue), Codec.id(id), force, pool) }
    end

    # Enqueues the jobs that the block adds to the flow, all or none. Returns what the block returns.
    def enqueue_flow(duplicates: nil)
      flow = Flow.new
      yield(flow).tap { flow.insert(duplicates) }
    end

    # Ends the job's wait_for, now or when it gets there. Returns "signalled", "too_late" or "finished", or nil if it
    # waits for a commit. With keep: true, a signal that comes too late is "kept" for the next wait. If there is no such
    # job, it raises, or with missing_ok: true returns "absent".
    # The options are no keywords, since a value may be a hash without braces.
    def signal_job(queue, id, step, value = nil, options = nil)
      if options.nil? && value.is_a?(Hash) && value.key?(:keep)
        Notice.once "Queen.signal_job sends keep: as a part of the value. For the option, pass true or a hash in " \
                    "braces before it. Otherwise, pass keep: false after the braces"
      end
      options = options.to_h.assert_valid_keys(:keep, :missing_ok)
      signal("signal_job", [queue], [Codec.id(id), Codec.name(step), Result.dump(value)], **options)
    end

    # The same for the job that holds the dedup_key, as that is stored. Of a list of queues, it tries each in turn.
    def signal_by_key(queue, dedup_key, step, value = nil, keep: false, missing_ok: false, **fields)
      raise ArgumentError, "unknown keyword: #{fields.keys.first.inspect}" unless value.nil? || fields.empty?

      values = [Codec.name(dedup_key), Codec.name(step), Result.dump(fields.presence || value)]
      signal("signal_by_key", Array.wrap(queue).presence || [nil], values, keep:, missing_ok:)
    end

    # Lets a dead job try a step again whose error it has caught. Returns how many saved failures are deleted.
    def forget_failure(queue, id, step)
      Database.value("SELECT queen.forget_failure($1, $2::uuid, $3)", Codec.name(queue), Codec.id(id), Codec.name(step))
    end

    # Returns the rows of queen.list_steps as hashes.
    def list_steps(queue, id, step: nil, only: nil, max_rows: nil, after: nil)
      options = { step: step && Codec.name(step), only:, max_rows:, after: }.compact
      values = [Codec.name(queue), Codec.id(id), Codec.generate(options)]
      rows = Transactions.reading do |pool|
        Database.query("SELECT to_json(s)::text FROM queen.list_steps($1, $2::uuid, $3::jsonb) s", *values, pool:)
      end
      rows.map { |row| Result.peek(Codec.parse(row.fetch("to_json"))) }
    end

    # Blocks until the job has ended, or for the timeout. Returns a hash with "state", "result" and "last_error".
    # A result needs the job's keep_result and the queue's keep_finished. In a transactional test, it returns at once.
    def wait_job(queue, id, timeout: 30)
      values = [Codec.name(queue), Codec.id(id), Codec.interval(timeout)]
      raise TransactionError, "Queen.wait_job cannot wait inside a transaction" if Pools.in_transaction.any?

      # No worker sees the jobs of such a test, so there is nothing to wait for.
      if Pools.transactional_test?
        return %w[state result last_error].index_with(&(get_job(queue, id) || { "state" => "absent" }))
      end

      row = Database.query("CALL queen.wait_job($1, $2::uuid, $3::interval)", *values).first
      Result.peek(row.merge("result" => Codec.parse(row["result"] || "null")))
    end

    private

    def push_call(values, window, delay, time)
      return [PUSH, *values, delay && Codec.interval(delay), time && Codec.timestamp(time)] unless window
      raise ArgumentError, "a delayed push has no dedup_window" if delay || time

      [PUSH_WITH_WINDOW, *values, Codec.interval(window)]
    end

    def signal(function, queues, values, keep: false, missing_ok: false)
      names = queues.map { Codec.name(_1) }
      Transactions.sending(function) do |pool|
        names.each_with_index.reduce("absent") do |best, (name, index)|
          may_miss = missing_ok || best == "finished" || index < names.size - 1
          options = Codec.generate({ keep: keep ? true : false, missing_ok: may_miss ? true : false })
          answer = Database.value("SELECT queen.#{function}($1, $2, $3, $4::jsonb, $5::jsonb)",
                                  name, *values, options, pool:)
          break answer unless %w[absent finished].include?(answer)

          answer == "absent" ? best : answer
        end
      end
    end
  end
end
