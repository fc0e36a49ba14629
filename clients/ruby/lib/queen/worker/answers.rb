# frozen_string_literal: true

module Queen
  class Worker
    # Applies the server's answers to the leases, and logs those that an operator should know of.
    class Answers
      NOT_RETRIED = "is not retried, since it has called queen.complete!"

      def initialize
        # The leases whose outcomes were in a call that failed, and may have been recorded all the same.
        @repeated = Set.new
        @locked = Set.new
      end

      # Returns whether the worker still holds the lease.
      def apply(lease, report, answer, asked_at)
        report[:outcome] == :extend ? extended(lease, answer, asked_at) : ended(lease, answer)
      end

      def missed(reports)
        reports.each { |lease, report| @repeated << lease unless report[:outcome] == :extend }
      end

      private

      # A handler outlasts its lease after queen.complete!, so a lost one is held until it has an outcome.
      def extended(lease, answer, asked_at)
        case answer["status"]
        when "held" then lease.held(asked_at, answer)
        when "locked" then lease.locked(asked_at)
        else
          warn(lease, "cannot be extended: #{answer['error']}") if answer["error"]
          lease.lost
          return lease.started?
        end
        true
      end

      def ended(lease, answer)
        if answer["status"] == "locked"
          warn(lease, "is locked, so its result will be recorded later") if @locked.add?(lease)
          return true
        end
        @locked.delete(lease)
        expected = @repeated.delete?(lease) && answer["status"] == "lost"
        warn(lease, refusal(answer) || (news_of(lease, answer) unless expected))
        false
      end

      def refusal(answer)
        "had its result refused: #{answer.values_at('error', 'hint').compact.join('. ')}" if answer["error"]
      end

      def news_of(lease, answer)
        case answer["status"]
        when "lost", "cancelled" then too_late(lease)
        when "done" then NOT_RETRIED if lease.log? && lease.outcome.kind == :retry
        when "dead" then "is a dead letter: #{lease.outcome.reason || 'its only attempt was interrupted'}"
        when "retrying" then "failed in attempt #{lease.attempt}: #{lease.outcome.reason}" if lease.outcome.error
        end
      end

      def too_late(lease)
        return "was cancelled or has lost its lease, so its result does not count" unless lease.completing?

        NOT_RETRIED if lease.retry_after_completion?
      end

      def warn(lease, text)
        Log.warn "#{lease.current.label} #{text}" if text
      end
    end
  end
end
