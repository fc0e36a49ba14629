# frozen_string_literal: true

module Queen
  class Worker
    # What the next take asks for. Its limits hold for all of its sources, so a consumer of batches that may have work
    # gets a take of its own. The others share one, which also looks at the consumers of batches that seem idle.
    class Turns
      MOST_SLOTS = 10_000
      SHARED = :shared

      # The turn is SHARED, or the source of a consumer of batches.
      Request = Struct.new(:turn, :sources, :slots, :messages)

      def initialize(settings, sources)
        @settings = settings
        @sources = sources
        @rounds = 0
      end

      # Notes that these sources may have work.
      def add(sources)
        @pending = pending | sources.map { |source| batches.key?(source) ? source : SHARED }
      end

      def pending? = pending.any?

      def next_request(sources, room, ended)
        add(ended.map(&:source))
        turn = pending.first || SHARED
        limits = batches[turn]
        return Request.new(turn, [turn], limits.partitions, limits.messages) if limits

        Request.new(SHARED, in_turn(sources - pending - [@last]), [room, MOST_SLOTS].min,
                    [@settings.batch_size, MOST_SLOTS].min)
      end

      # Nothing waits for news while the worker is busy, so the other sources get a look after each batch.
      def served(request, result)
        deliveries = result.fetch("deliveries")
        pending.delete(@last = request.turn)
        @pending |= shared if request.turn != SHARED && deliveries.any?
        return unless result["more"] || deliveries.size >= request.slots

        add(deliveries.map { |delivery| delivery.values_at("queue", "group") } & batches.keys) if batches.any?
        @pending |= [request.turn]
      end

      private

      def batches = @sources.batches
      def pending = @pending ||= batches.keys + shared
      def shared = batches.one? && @sources.list.one? ? [] : [SHARED]

      # The order is only among the work queues, which together take turns with each log.
      def in_turn(sources)
        return sources unless @settings.in_order

        logs, queues = sources.partition(&:last)
        [queues, *logs.map { |log| [log] }].rotate(@rounds += 1).flatten(1)
      end
    end
  end
end
