# frozen_string_literal: true

module Queen
  class Worker
    # The messages of one call of consume_batch. To the handler, it is one lease, which is in doubt if any of its
    # partitions is. A signal holds only for this call, so that the partitions can go on in another.
    class BatchPart
      # +ends+ has the last delivery of each lease, and +current+ stands for the whole call.
      attr_reader :deliveries, :ends, :leases, :current

      delegate :log?, :news, :time_limit, to: :@first

      def initialize(pairs)
        @deliveries = pairs.map(&:last)
        @ends = pairs.to_h
        @leases = ends.keys
        @first, head = pairs.first
        @current = Delivery.new({ "queue" => head.queue, "consumer_group" => head.group, "attempt" => head.attempt,
                                  "message_id" => head.message_id, "msg_offset" => head.offset }, self)
        @signalled = @completed = @refused = false
      end

      def deadline = leases.map(&:deadline).min
      def last_attempt? = deliveries.one? && @first.last_attempt?
      def interrupted? = @first.interrupted?
      def stopping? = @first.told_to_stop? || cancelled?
      def doubtful? = signalled? || leases.any?(&:doubtful?)
      def signalled? = @signalled
      # Whether complete! has come too late.
      def refused? = @refused

      def cancelled?
        signal if doubtful?
        signalled?
      end

      def signal
        @signalled = true
      end

      # An earlier call may have failed after it had committed these messages, and its work must not count twice.
      def complete(_delivery, pool)
        Lease.completing(ends) do
          earlier = ends.map { |lease, last| lease.commits.ending(last.offset) }
          fewest = Completion.of_partitions(leases.map(&:token), ends.values.map(&:offset), earlier, pool)
          @refused = fewest.nil? || (fewest.zero? && !@completed)
          @completed = !@refused
        end
      end
    end
  end
end
