# frozen_string_literal: true

require "active_support/descendants_tracker"

module Queen
  # Handles the messages of a log queue for a consumer group, those of each partition in order.
  #
  #   class BillingConsumer < Queen::Consumer
  #     consumes "orders", group: "billing"
  #
  #     def consume(message) = Invoice.create!(order_id: message["id"])
  #   end
  #
  # With batch_size or max_partitions, the worker calls consume_batch instead, in one thread. If that fails, it calls
  # it with each half, once the failed call has ended and the database answers.
  class Consumer
    extend ActiveSupport::DescendantsTracker

    class_attribute :queen_transaction, instance_accessor: false # :nodoc:

    class << self
      # Here, they hide none of the application's constants from its consumers.
      BatchLimits = Struct.new(:messages, :partitions)
      LARGEST_BATCH = 10_000

      attr_reader :queue, :group, :time_limit, :batch_limits

      # +retries+ has no effect: a partition waits at a failing message, unless its queue has max_deliveries.
      def consumes(queue, group: "default", time_limit: nil, batch_size: nil, max_partitions: nil, retries: :standard)
        unless %w[standard unlimited].include?(retries.to_s)
          raise ArgumentError, "retries must be :standard or :unlimited, not #{retries.inspect[0, 80]}"
        end

        @batch_limits = batch_limits_of({ batch_size:, max_partitions: }.compact)
        @queue = Codec.name(queue)
        @group = Codec.name(group)
        @time_limit = Codec.time_limit(time_limit)
      end

      # Commits the writes of each call with the completion of its messages, in a transaction of the model's pool.
      def queen_exactly_once(using: ActiveRecord::Base)
        self.queen_transaction = using
      end

      private

      def batch_limits_of(given)
        given.each do |name, value|
          next if value.is_a?(Integer) && value.between?(1, LARGEST_BATCH)

          raise ArgumentError, "#{name} must be an integer from 1 to #{LARGEST_BATCH}, not #{value.inspect[0, 80]}"
        end
        messages = given[:batch_size] || [100, *given[:max_partitions]].max
        BatchLimits.new(messages, given[:max_partitions] || messages) if given.any?
      end
    end

    def consume(_message)
      raise NotImplementedError, "#{self.class} must define consume(message), or pass batch_size to consumes"
    end

    def consume_batch(_messages)
      raise NotImplementedError, "#{self.class} takes batches, so it must define consume_batch(messages)"
    end

    def queen
      Delivery.current || Delivery.new({ "queue" => self.class.queue, "consumer_group" => self.class.group })
    end
  end
end
