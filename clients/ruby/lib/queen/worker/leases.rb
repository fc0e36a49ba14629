# frozen_string_literal: true

module Queen
  class Worker
    # What the worker holds, and what it still has to tell the server. Only the loop changes it.
    class Leases
      include Clock

      def initialize
        @held = Set.new
        # Their outcomes were in a call that failed, and may have been recorded all the same.
        @repeated = Set.new
      end

      def add(leases) = @held.merge(leases)
      def all = @held.to_a
      def unfinished = all.reject(&:finished?)
      def empty? = @held.empty?
      def fresh_outcome? = all.any? { |lease| lease.finished? && lease.report_at.zero? }

      # When the next heartbeat or outcome is to be reported.
      def due_at
        all.map { |lease| lease.finished? ? lease.report_at : lease.renew_at }.min || Float::INFINITY
      end

      # Yields the reports that are due, or all of them. The block returns the server's result, and so does this. The
      # leases that may now start are added to +slots+.
      def report(slots, everything:)
        asked_at = now
        due = all.flat_map { |lease| reports_of(lease, everything ? Float::MAX : asked_at).map { [lease, _1] } }
        result = yield due.map(&:last)
        due.zip(result.fetch("answers")) do |(lease, report), answer|
          report[:outcome] == :extend ? extended(lease, answer, asked_at, slots) : ended(lease, answer)
        end
        result
      rescue *Session::ERRORS
        due.each { |lease, report| @repeated << lease unless report[:outcome] == :extend }
        raise
      end

      private

      # Heartbeats that are nearly due go along, so that they come in batches.
      def reports_of(lease, time)
        heartbeats = lease.renew_at <= time + (lease.heartbeat_interval / 5) ? [lease.heartbeat] : []
        return heartbeats unless lease.finished?
        return [] if lease.report_at > time

        [*(heartbeats unless lease.report_at.zero?), lease.outcome.report(lease.token)]
      end

      def extended(lease, answer, asked_at, slots)
        case answer["status"]
        when "locked" then lease.locked(asked_at)
        when "held"
          lease.renewed(asked_at, answer.fetch("lease_ms"))
          slots << lease if lease.state == :confirming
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
        warn(lease, news_of(lease, answer)) unless @repeated.delete?(lease) && answer["status"] == "lost"
      end

      def news_of(lease, answer)
        return "had its result refused: #{answer.values_at('error', 'hint').compact.join('. ')}" if answer["error"]

        case answer["status"]
        when "lost", "cancelled" then too_late(lease)
        when "dead" then "is a dead letter: #{lease.outcome.reason || 'its only attempt was interrupted'}"
        when "retrying" then "failed in attempt #{lease.attempt}: #{lease.outcome.reason}" if lease.outcome.error
        end
      end

      def too_late(lease)
        return "was cancelled or has lost its lease, so its result does not count" unless lease.completing?

        "is not retried, since it has called queen.complete!" if lease.retry_after_completion?
      end

      def warn(lease, text)
        Log.warn "#{lease.current.label} #{text}" if text
      end
    end
  end
end
