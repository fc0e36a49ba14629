# frozen_string_literal: true

module Queen
  class Worker
    # A pause that doubles with each failure. It is a little random, so that workers do not return all at once.
    class Backoff
      include Clock

      FIRST = 0.1
      LONGEST = 5.0

      attr_reader :resume_at

      def initialize
        reset
      end

      def reset
        @pause = FIRST
        @resume_at = 0.0
      end

      def failed
        @resume_at = now + (@pause * rand(0.5..1.0))
        @pause = [@pause * 2, LONGEST].min
      end

      def over?
        now >= @resume_at
      end
    end
  end
end
