# frozen_string_literal: true

module Queen
  class Worker
    # Makes queues retry for days, where queen's own defaults give up after 15 seconds.
    module Retries
      DEFAULTS = {
        "work" => { "max_delivery_attempts" => 25, "retry_delay_base" => "2 seconds", "retry_delay_max" => "1 day",
                    "retry_jitter" => 20 },
        "log" => { "max_deliveries" => 1000, "retry_delay_max" => "5 minutes", "retry_jitter" => 20 }
      }.freeze

      FALLBACK_DELAYS = { "work" => [15, 600, 6 * 3600, 48 * 3600], "log" => [5, 60, 600, 3600] }.freeze

      RANGE = %w[retry_delay_base retry_delay_max].freeze

      DECLARE = <<~SQL
        SELECT queen.declare_queue($1, $2,
          $3::jsonb || coalesce((SELECT declared FROM queen.describe_queues($1)), '{}') || $4::jsonb)
      SQL

      CHOSEN_DELAY = "SELECT options ->> 'retry_delay_max' FROM queen.describe_queues($1)"

      HAS_SERVER_DEFAULTS = <<~SQL
        SELECT options ->> 'retry_delay' = 'exponential' AND (options ->> 'retry_delay_base')::interval = '1 second'
          AND (options ->> 'retry_delay_max')::interval = '1 minute'
          AND coalesce(options ->> 'max_delivery_attempts', options ->> 'max_deliveries') = '5'
        FROM queen.describe_queues($1)
      SQL

      class << self
        # What an operator has configured prevails in the database, and what the application has declared prevails here.
        def declare(session, queue, kind)
          own = own_options(queue)
          defaults = DEFAULTS.fetch(kind)
          options = own.to_h { |name, value| [name, value.nil? ? defaults[name] : value] }
          declare_within_range(session, queue, kind, options)
        rescue PG::InsufficientPrivilege, PG::UndefinedObject => e
          Log.warn "cannot declare the options of #{queue.inspect}: #{e.message.lines.first}" if own.any?
        rescue PG::DataException => e
          raise SetupError, "config.queen.queue_options of #{queue.inspect}: #{e.message.lines.first.strip}"
        end

        # If nobody has set the queue's retries, its five attempts are spread over two days, and in a log, where the
        # partition waits, over an hour. Otherwise nil.
        def fallback_delay(session, delivery)
          return unless server_defaults?(session, delivery.queue)

          delays = FALLBACK_DELAYS.fetch(delivery.offset ? "log" : "work")
          delays.fetch(delivery.attempt - 1, delays.last) * rand(0.8..1.0)
        end

        private

        # If somebody has chosen one end of the range of delays, and it lies beyond our other end, it stands for both.
        def declare_within_range(session, queue, kind, options)
          arguments = [queue, kind, Codec.generate(DEFAULTS.fetch(kind))]
          session.query(DECLARE, *arguments, Codec.generate(options))
        rescue PG::InvalidParameterValue
          chosen = options.values_at(*RANGE).compact.first || session.value(CHOSEN_DELAY, queue) or raise
          session.query(DECLARE, *arguments, Codec.generate(RANGE.index_with(chosen).merge(options)))
        end

        def own_options(queue)
          own = Queen.config.queue_options.to_h.stringify_keys.fetch(queue, {}).to_h.stringify_keys
          own.transform_values { |value| value.is_a?(ActiveSupport::Duration) ? Codec.interval(value) : value }
        end

        def server_defaults?(session, queue)
          session.done?("SELECT (#{HAS_SERVER_DEFAULTS})", queue)
        rescue PG::InsufficientPrivilege
          # A role that is limited to a consumer group cannot tell.
          true
        end
      end
    end
  end
end
