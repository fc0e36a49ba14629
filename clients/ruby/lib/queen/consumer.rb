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
  class Consumer
    extend ActiveSupport::DescendantsTracker

    class << self
      attr_reader :queue, :group, :time_limit

      def consumes(queue, group: "default", time_limit: nil)
        @queue = Codec.name(queue)
        @group = Codec.name(group)
        @time_limit = Codec.time_limit(time_limit)
      end
    end

    def consume(_message)
      raise NotImplementedError, "#{self.class} must define consume(message)"
    end

    def queen
      Delivery.current || Delivery.new({ "queue" => self.class.queue, "consumer_group" => self.class.group })
    end
  end
end
