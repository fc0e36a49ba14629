# frozen_string_literal: true

module Queen
  class Worker
    # Passes a job's progress, or a consumer's offset, from its thread to the loop.
    class Meter
      include Clock

      # Seconds for which a change waits for later ones. So a short job costs no heartbeat.
      class_attribute :interval, default: 1

      attr_reader :due_at

      def initialize(loop)
        @loop = loop
        @due_at = NEVER
      end

      def note(values)
        return if values == @latest

        @latest = values
        return if due_at.finite?

        @due_at = now + interval
        @loop.hurry(interval)
      end

      # The values for a heartbeat, or nil. The time is cleared before the values are read, so no change is missed.
      def unsent
        return @unsent if due_at > now

        @due_at = NEVER
        @unsent = @latest
      end

      def sent
        @unsent = nil
      end
    end
  end
end
