# frozen_string_literal: true

module Queen
  class Worker
    # Lets other threads end a thread's sleep. Thread::Queue has no timeout before Ruby 3.2.
    class Mailbox
      def initialize
        @news = false
        @mutex = Mutex.new
        @posted = ConditionVariable.new
      end

      def post
        @mutex.synchronize do
          @news = true
          @posted.signal
        end
      end

      # Waits up to the timeout, unless something was posted since the last time. nil waits for ever.
      def collect(timeout)
        @mutex.synchronize do
          @posted.wait(@mutex, timeout) unless @news
          @news = false
        end
      end
    end
  end
end
