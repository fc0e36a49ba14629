# frozen_string_literal: true

module Queen
  class Worker
    # Time that no adjustment of the system's clock can move.
    module Clock
      NEVER = Float::INFINITY

      private

      def now
        Process.clock_gettime(Process::CLOCK_MONOTONIC)
      end

      def until_time(time)
        [time - now, 0].max
      end
    end
  end
end
