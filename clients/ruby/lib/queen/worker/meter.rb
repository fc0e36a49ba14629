# frozen_string_literal: true

module Queen
  class Worker
    # Passes a job's progress from its thread to the loop.
    class Meter
      include Clock

      # Seconds for which a change waits for later ones. So a short job costs no heartbeat.
      class_attribute :interval, default: 1

      attr_reader :due_at

      def initialize(mailbox)
        @mailbox = mailbox
        @due_at = Float::INFINITY
      end

      def note(values)
        return if values == @latest

        @latest = values
        return if due_at.finite?

        @due_at = now + interval
        @mailbox.post
      end

      # The JSON for a heartbeat, or nil. The time is cleared before the values are read, so no change is missed.
      def unsent
        return @unsent if due_at > now

        @due_at = Float::INFINITY
        @unsent = Progress.dump(*@latest)
      end

      def sent
        @unsent = nil
      end
    end
  end
end
