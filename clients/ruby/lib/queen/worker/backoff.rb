# frozen_string_literal: true

module Queen
  class Worker
    # A run of failed calls, and the pause after them. It doubles each time, and is a little random, so that workers do
    # not return all at once.
    class Backoff
      include Clock

      FIRST = 0.1
      LONGEST = 5.0

      attr_reader :resume_at, :reason

      def initialize
        reset
      end

      def reset
        @pause = FIRST
        @resume_at = 0.0
        @reason = nil
      end

      def failed(reason, longest = LONGEST)
        Log.warn(reason) unless reason == @reason
        @reason = reason
        @resume_at = now + ([@pause, longest].min * rand(0.5..1.0))
        @pause = [@pause * 2, LONGEST].min
      end

      def over?
        now >= @resume_at
      end
    end
  end
end
