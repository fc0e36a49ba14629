# frozen_string_literal: true

module Queen
  class Worker
    # Events from other threads. Thread::Queue has no timeout before Ruby 3.2.
    class Mailbox
      def initialize
        @events = []
        @mutex = Mutex.new
        @posted = ConditionVariable.new
      end

      def post(*event)
        @mutex.synchronize do
          @events << event
          @posted.signal
        end
      end

      # Returns all events, after waiting up to the timeout for the first. nil waits for ever.
      def collect(timeout)
        @mutex.synchronize do
          @posted.wait(@mutex, timeout) if @events.empty? && !timeout&.zero?
          @events.slice!(0..)
        end
      end
    end
  end
end
