# frozen_string_literal: true

module Queen
  class Worker
    # Looks for new queues. It has a thread of its own, since it may call the application's codec.
    class Discovery
      def initialize(sources, waker, loop)
        @sources = sources
        @waker = waker
        @loop = loop
      end

      # The block gets the error that has ended the thread.
      def start
        return unless @sources.open?

        @thread = Thread.new do
          Thread.current.name = "queen-discovery"
          look while sleep(Queen.config.discovery_interval.to_f.clamp(0, 1e9))
        rescue StandardError => e
          yield e
        end
      end

      def close = @thread&.kill&.join(1)

      private

      # The loop says why the worker is not ready.
      def look
        return if @loop.trouble

        found = @sources.discover(@waker)
        found.each { |queue| Log.info "found the queue #{queue.inspect}" }
        @loop.hurry(0) if found.any?
        @failure = nil
      rescue *Session::ERRORS => e
        Database.explain(e)&.then { raise _1 }
        Log.warn "cannot look for new queues, and will try again: #{e.message}" unless @failure == e.message
        @failure = e.message
      end
    end
  end
end
