# frozen_string_literal: true

module Queen
  class Worker
    # Knows when a take is worth a statement, and makes it.
    #
    # The call that reports the last outcomes also waits for the next job, so a steady trickle costs one statement for
    # each. It never waits while a handler runs, which might block the process and strand what the wait takes.
    class Taker
      include Clock

      # What keeps looking ready and cannot be taken must not make the worker spin.
      RESTS = [0, 0, 0, 0.005, 0.02, 0.1].freeze

      # Seconds for which such a call waits, before the waiter takes over. Its outcomes are unconfirmed until it ends,
      # and its leases count from its start.
      class_attribute :linger, default: 2
      # Seconds after a delivery for which the waiter stays paused, in the hope that the handler is short.
      class_attribute :head_start, default: 0.015

      attr_reader :due_at
      # The number of a take whose result has not come.
      attr_accessor :unanswered

      def initialize(protocol, settings, sources, waiter)
        @protocol = protocol
        @settings = settings
        @waiter = waiter
        @turns = Turns.new(settings, sources)
        @due_at = @number = @in_vain = 0
      end

      # Whether there is reason to think that a queue has work.
      def expecting? = due_at.finite?

      def expect_work(ready)
        @turns.add(ready.map { |source| source.values_at("queue", "group") })
        @due_at = [due_at, now + RESTS.fetch(@in_vain, RESTS.last)].min
      end

      # +ended+ are the leases whose outcomes are new, and +idle+ says that the worker holds no others.
      def take(sources, room, reports, ended:, idle:)
        request = @turns.next_request(sources, room, ended)
        @unanswered = @number = (@number % 0x7fffffff) + 1
        options = { take: @number, in_order: @settings.in_order, batch_size: request.messages,
                    max_messages: request.messages }
        result = if idle && ended.any? && request.sources.size == sources.size && worth_waiting?
                   wait(request, reports, options)
                 else
                   @protocol.take(request.sources, request.slots, reports, **options)
                 end
        learn(request, result, idle)
        result
      end

      private

      # This wait would end the waiter's, which in a backlog would only have to begin again.
      def worth_waiting?
        @direct && !@settings.burst && !(expecting? && @waiter.waiting?)
      end

      def wait(request, reports, options)
        @waiter.pause(Float::INFINITY)
        result = @protocol.wait(request.sources, linger, request.slots, reports, **options)
      ensure
        @waiter.want(true) if result && result["deliveries"].empty?
        @waiter.pause(result && result["deliveries"].any? ? head_start : 0)
      end

      # Behind a pooler, the server sees a worker's death only during a wait, so the waiter never pauses.
      def learn(request, result, idle)
        count = result.fetch("deliveries").size
        @direct = !result["pooled"]
        @waiter.pause(head_start) if @direct && idle && count.positive?
        @in_vain += 1 if expecting?
        @in_vain = 0 if count.positive? || result["more"]
        @turns.served(request, result)
        @due_at = @turns.pending? ? 0 : Float::INFINITY
      end
    end
  end
end
