# frozen_string_literal: true

require "json"
require "logger"
require "rails"
require "active_job"
require "active_record"
require "pg"

require "queen/version"
require "queen/errors"
require "queen/codec"
require "queen/consumer"
require "queen/database"
require "queen/delivery"
require "queen/job"
require "queen/new_job"
require "queen/tracing"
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

    # Enqueues plain JSON, for a worker that is not Active Job. Returns the job's id.
    def enqueue(queue, message, **options)
      job = NewJob.build(queue, { message: Codec.plain(message) }, **options)
      NewJob.insert([job]).first.fetch("message_id")
    end

    # Appends a message to a partition of a log queue. Returns the message's id.
    def push(queue, message, partition: "Default", headers: nil, dedup_key: nil, delay: nil, deliver_at: nil)
      headers = Tracing.inject(Codec.plain(headers || {}))
      values = [Codec.name(queue), Codec.generate(Codec.plain(message)), Codec.name(partition),
                (Codec.generate(headers) if headers.any?), dedup_key && Codec.name(dedup_key),
                delay && Codec.interval(delay), deliver_at && Codec.timestamp(deliver_at)]
      Database.query(<<~SQL, *values).first.fetch("id")
        SELECT queen.push($1, $2::jsonb, $3, $4::jsonb, $5, $6::interval, $7::timestamptz)::text AS id
      SQL
    end

    # Returns the columns of queen.job as a hash, or nil if the queue has no such job.
    def get_job(queue, id)
      row = Database.query("SELECT to_json(j)::text AS job FROM queen.get_job($1, $2::uuid) j", Codec.name(queue), id)
      Codec.parse(row.first.fetch("job")) if row.any?
    end

    # Returns "cancelled", "cancelling", "finished" or "absent".
    def cancel_job(queue, id, force: false)
      Database.query("SELECT queen.cancel_job($1, $2::uuid, $3) AS answer", Codec.name(queue), id, force)
              .first.fetch("answer")
    end
  end
end
