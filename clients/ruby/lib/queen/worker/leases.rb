# frozen_string_literal: true

module Queen
  class Worker
    # What the worker holds, and what it still has to tell the server. Only the loop changes it.
    class Leases
      include Clock

      NOT_RETRIED = "is not retried, since it has called queen.complete!"

      def initialize
        @held = Set.new
        # Their outcomes were in a call that failed, and may have been recorded all the same.
        @repeated = Set.new
      end

      def add(leases) = @held.merge(leases)
      def all = @held.to_a
      def unfinished = all.reject(&:finished?)
      def empty? = @held.empty?
      def size = @held.size
      def just_ended = all.select { |lease| lease.finished? && lease.report_at.zero? }

      # When the next heartbeat or outcome is to be reported.
      def due_at
        all.map { |lease| lease.finished? ? lease.report_at : [lease.renew_at, lease.progress_at].min }
           .min || Float::INFINITY
      end

      # Yields the reports that are due, or all of them. The block returns the server's result, and so does this. The
      # leases that may now start are added to +slots+.
      def report(slots, everything:)
        asked_at = now
        due = []
        @held.each { |lease| each_report(lease, everything ? Float::MAX : asked_at) { due << [lease, _1] } }
        result = yield due.map(&:last)
        confirmed = []
        due.zip(result.fetch("answers")) do |(lease, report), answer|
          report[:outcome] == :extend ? extended(lease, answer, asked_at, confirmed) : ended(lease, answer)
        end
        slots.add(confirmed)
        result
      rescue *Session::ERRORS
        due.each { |lease, report| @repeated << lease unless report[:outcome] == :extend }
        raise
      end

      private

      # Heartbeats that are nearly due go along, so that they come in batches.
      def each_report(lease, time)
        heartbeat_due = lease.renew_at <= time + (lease.heartbeat_interval / 5)
        if !lease.finished?
          yield lease.heartbeat if heartbeat_due || lease.progress_at <= time
        elsif lease.report_at <= time
          yield lease.heartbeat if heartbeat_due && !lease.report_at.zero?
          yield lease.report
        end
      end

      def extended(lease, answer, asked_at, confirmed)
        case answer["status"]
        when "locked" then lease.locked(asked_at)
        when "held"
          lease.renewed(asked_at, answer.fetch("lease_ms"))
          confirmed << lease if lease.state == :confirming
        else
          warn(lease, "cannot be extended: #{answer['error']}") if answer["error"]
          lease.lost
        end
      end

      def ended(lease, answer)
        if answer["status"] == "locked"
          warn(lease, "is locked, so its result will be recorded later") if lease.report_at.zero?
          return lease.defer
        end
        @held.delete(lease)
        return if @repeated.delete?(lease) && answer["status"] == "lost"

        warn(lease, refusal(answer) || news_of(lease, answer))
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
