# frozen_string_literal: true

module Queen
  # Runs the application's code for a delivery.
  module Performer
    NO_JOB = 'the message is no Active Job: it must be JSON such as {"job_class": "MyJob", "arguments": []}'
    # Seconds for which a job of an unknown class is postponed.
    UNKNOWN_DELAY = 10

    class << self
      def perform(delivery)
        Delivery.with(delivery) do
          Tracing.continue(delivery) do
            # A job that waits throws its delivery.
            catch(delivery) { delivery.returned(ActiveJob::Base.execute(job_data(delivery))) }
          end
        end
        return unless delivery.swallowed_next?

        Notice.once "a job of #{delivery.queue.inspect} has enqueued another with its own dedup_key, which was " \
                    "dropped as a duplicate: to pass the key on, enqueue it with set(wait: 0)"
      end

      def consume(delivery, class_name)
        with_consumer(delivery, class_name) { |consumer| consumer.consume(body_of(delivery)) }
      end

      # +whole+ is what the consumer has as +queen+.
      def consume_batch(whole, class_name, deliveries)
        with_consumer(whole, class_name) { |consumer| consumer.consume_batch(deliveries.map { message_of(_1) }) }
      end

      # Returns Active Job's hash, nil if the message is something else, or false if the codec cannot read it.
      def peek(delivery)
        decode(delivery)
      rescue Verdict
        false
      end

      private

      def with_consumer(delivery, class_name)
        Delivery.with(delivery) do
          Tracing.continue(delivery) do
            consumer = class_name.constantize
            delivery.limit_time(consumer.time_limit)
            model = consumer.queen_transaction
            model ? delivery.exactly_once(model) { yield consumer.new } : yield(consumer.new)
            delivery.check_commit
          end
        end
      end

      def body_of(delivery)
        message, bytes = delivery.content
        bytes || message
      end

      def message_of(delivery)
        Message.new(body: body_of(delivery), partition: delivery.partition, offset: delivery.offset,
                    headers: delivery.headers, message_id: delivery.message_id,
                    idempotency_key: delivery.idempotency_key, attempt: delivery.attempt)
      end

      def decode(delivery)
        message, bytes = delivery.content
        data = bytes ? Codec.load_job(bytes) : Codec.restore_job(message, in_order: delivery.as_written?)
        data if data["job_class"].is_a?(String) && data.fetch("arguments", []).is_a?(Array) &&
                data.fetch("queen", {}).is_a?(Hash)
      rescue Verdict, SetupError
        raise
      rescue StandardError, SystemStackError
        nil
      end

      # Jobs of cron rules and of SQL may have no more than a class and arguments.
      def job_data(delivery)
        data = decode(delivery) or raise Fail, NO_JOB
        check_class(data["job_class"])
        data = data.except("executions", "exception_executions", "resumptions") if revived?(delivery, data)
        delivery.executions = data["executions"].to_i
        delivery.idempotency_key = data.dig("queen", "idempotency_key") || delivery.idempotency_key
        { "job_id" => delivery.idempotency_key, "queue_name" => delivery.queue, "arguments" => [], "executions" => 0,
          "exception_executions" => {}, "enqueued_at" => data.fetch("enqueued_at") { Time.now.utc.iso8601(9) } }
          .update(data, "provider_job_id" => delivery.message_id)
      end

      # A retry that has lost the server's count was a dead letter, so Active Job's counts start again too.
      def revived?(delivery, data)
        data.dig("queen", "counted") && !delivery.headers.key?(Successors::COUNT)
      end

      def check_class(name)
        found = name.safe_constantize or postpone_unknown(name)
        raise Fail, "#{name} is no Active Job class" unless found.is_a?(Class) && found < ActiveJob::Base
      end

      def postpone_unknown(name)
        reason = "this worker does not know the job class #{name.truncate(200)}"
        Notice.once "#{reason}, so it postpones such jobs"
        raise UnknownJobClass.new(reason, delay: UNKNOWN_DELAY)
      end
    end
  end
end
