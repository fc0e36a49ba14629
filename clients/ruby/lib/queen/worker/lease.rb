# frozen_string_literal: true

module Queen
  class Worker
    # What the worker holds under one token: a job, or consecutive messages of a partition.
    class Lease
      include Clock

      # Seconds after which a cancellation is noticed at the latest.
      class_attribute :longest_heartbeat, default: 5

      attr_reader :token, :deliveries, :duration, :deadline, :renew_at, :record_at, :consumer
      attr_accessor :outcome

      # The time counts from before the statement, so that the lease ends here no later than in the database.
      def initialize(rows, asked_at, consumer = nil)
        @token = rows.first.fetch("token")
        @duration = rows.first.fetch("duration").to_f
        @last_attempt = rows.first["last_attempt"] == "t"
        @consumer = consumer
        @deliveries = rows.map { |row| Delivery.new(row, self) }
        @record_at = @completed_at = 0
        @mutex = Mutex.new
        renewed(asked_at)
      end

      def log?
        !@consumer.nil?
      end

      def last_attempt?
        @last_attempt
      end

      def message_id
        deliveries.first.message_id
      end

      def give_back(delivery = deliveries.first)
        self.outcome = Outcome.new(:give_back, delivery)
      end

      # Whether it can be recorded in a batch with others.
      def plain_completion?
        !log? && outcome.kind == :complete && outcome.delivery.successors.empty? && record_at.zero?
      end

      # A log cannot postpone a message, so the worker keeps the lease for the delay, and then gives it back.
      def postponed?
        log? && outcome.kind == :postpone
      end

      def record_after(delay)
        @record_at = now + delay
      end

      # Its outcome could not be recorded just now.
      def defer
        record_after([duration / 10, 1].min)
      end

      def renewed(asked_at)
        @renewed_at = asked_at
        prolong(asked_at, [duration / 3, longest_heartbeat].min)
      end

      # A transaction has locked the lease, and nobody else can take it until that ends.
      def locked(asked_at)
        prolong(asked_at, [duration / 10, 1].min)
      end

      # The heartbeat found no lease, which is expected once the application has completed it.
      def lost
        @renew_at = @deadline = Float::INFINITY
        @cancelled = true unless completing?
      end

      # The block completes the delivery in the application's transaction, and returns whether it could.
      def completing(delivery)
        return yield unless delivery.equal?(deliveries.last)

        begin
          @successors_at_completion = delivery.successors.size
          @completed_at = Float::INFINITY
          done = yield
        ensure
          @completed_at = done ? now : 0
        end
      end

      def retry_after_completion?
        %i[retry postpone].include?(outcome.kind) || outcome.delivery.successors.size > @successors_at_completion
      end

      # A later heartbeat that finds the lease neither locked nor gone proves that the completion has rolled back.
      def completing?
        @completed_at >= @renewed_at
      end

      def cancelled?
        @cancelled ||= (@expired = now > deadline)
      end

      # The work was told to end. That uses an attempt if the lease has expired, which the work itself may have caused:
      # a log would otherwise deliver a message forever that keeps the heartbeats from running.
      def cut_short(delivery)
        return give_back(delivery) unless @expired

        self.outcome = Outcome.new(:retry, delivery, Retry.new("the lease was not extended in time", delay: 0))
      end

      # Whether the work may have ended early. An expired lease that nobody has looked at is still worth recording.
      def signalled?
        @cancelled
      end

      def stop
        @stopping = true
      end

      def stopping?
        @stopping || cancelled?
      end

      def interrupt
        @mutex.synchronize do
          @thread&.raise(Interrupt, "the worker is stopping, or has lost the lease") unless @interrupted
          @cancelled = @interrupted = true
        end
      end

      def interrupted?
        @interrupted
      end

      # Lets #interrupt reach the block and nothing after it. The pool's threads hold interrupts back elsewhere.
      def interruptible(&)
        @mutex.synchronize do
          raise Interrupt if @interrupted

          @thread = Thread.current
        end
        Thread.handle_interrupt(Interrupt => :immediate, &)
      ensure
        @mutex.synchronize { @thread = nil }
        Thread.handle_interrupt(Interrupt => :immediate) { Thread.pass } if Thread.pending_interrupt?
      end

      private

      def prolong(asked_at, next_heartbeat)
        @renew_at = asked_at + next_heartbeat
        @deadline = asked_at + (log? ? duration * 0.9 : duration)
      end
    end
  end
end
