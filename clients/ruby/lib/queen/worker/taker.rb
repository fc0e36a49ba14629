# frozen_string_literal: true

module Queen
  class Worker
    # Knows when a take is worth a statement, and makes it.
    class Taker
      include Clock

      MOST_SLOTS = 10_000
      # What keeps looking ready and cannot be taken must not make the worker spin.
      RESTS = [0, 0, 0, 0.005, 0.02, 0.1].freeze

      attr_reader :due_at
      # The number of a take whose result has not come.
      attr_accessor :unanswered

      def initialize(protocol, settings)
        @protocol = protocol
        @settings = settings
        @due_at = @number = @in_vain = 0
      end

      # Whether there is reason to think that a queue has work.
      def expecting? = due_at.finite?

      def expect_work
        @due_at = [due_at, now + RESTS.fetch(@in_vain, RESTS.last)].min
      end

      def take(sources, room, reports)
        slots = [room, MOST_SLOTS].min
        messages = [@settings.batch_size, MOST_SLOTS].min
        @unanswered = @number = (@number % 0x7fffffff) + 1
        options = { take: @number, in_order: @settings.in_order, batch_size: messages, max_messages: messages }
        @protocol.take(in_turn(sources), slots, reports, **options).tap { |result| learn(result, slots) }
      end

      private

      def learn(result, slots)
        count = result.fetch("deliveries").size
        @in_vain += 1 if expecting?
        @in_vain = 0 if count.positive? || result["more"]
        @due_at = result["more"] || count >= slots ? 0 : Float::INFINITY
      end

      # The order is only among the work queues, which together take turns with each log.
      def in_turn(sources)
        return sources unless @settings.in_order

        logs, queues = sources.partition(&:last)
        [queues, *logs.map { |log| [log] }].rotate(@number).flatten(1)
      end
    end
  end
end
