# frozen_string_literal: true

require "json"
require "logger"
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
require "queen/dedup"
require "queen/delivery"
require "queen/envelope"
require "queen/job_failures"
require "queen/job"
require "queen/message"
require "queen/new_job"
require "queen/notice"
require "queen/pools"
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

  class << self
    def config
      Railtie.config.queen
    end

    # Enqueues plain JSON, for a worker that is not Active Job. Returns the job's id, or nil if it waits for a commit.
    def enqueue(queue, message, **options)
      job = NewJob.build(queue, { message: Codec.plain(message) }, **options)
      NewJob.insert([job]) { |rows| rows.first.fetch("message_id") }
    end

    # Appends a message to a partition of a log queue. Returns the message's id, or nil if it waits for a commit.
    def push(queue, message, partition: "Default", headers: nil, dedup_key: nil, delay: nil, deliver_at: nil)
      headers = Tracing.inject(Codec.plain(headers || {}))
      json = Codec.generate(Envelope.seal({ message: Codec.plain(message) }).fetch(:message))
      values = [Codec.name(queue), json, Codec.name(partition),
                (Codec.generate(headers) if headers.any?), dedup_key && Codec.name(dedup_key),
                delay && Codec.interval(delay), deliver_at && Codec.timestamp(deliver_at)]
      Transactions.sending("push") { |pool| Database.value(<<~SQL, *values, pool:) }
        SELECT queen.push($1, $2::jsonb, $3, $4::jsonb, $5, $6::interval, $7::timestamptz)::text
      SQL
    end

    # Returns the columns of queen.job as a hash, or nil if the queue has no such job. Follows the retries of retry_on.
    def get_job(queue, id)
      job = Transactions.reading { |pool| Successors.latest(Codec.name(queue), Codec.id(id), pool) }
      job && Envelope.peek_job(job)
    end

    # Returns "cancelled", "cancelling", "finished" or "absent". Follows the retries of retry_on.
    def cancel_job(queue, id, force: false)
      Transactions.cancelling { |pool| Successors.cancel(Codec.name(queue), Codec.id(id), force, pool) }
    end
  end
end
