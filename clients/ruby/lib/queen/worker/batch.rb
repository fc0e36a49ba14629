# frozen_string_literal: true

module Queen
  class Worker
    # A slot's way through the partitions of a batch. A part that fails is halved, so that only a message that has
    # failed alone uses an attempt. A part is a list of pairs of a lease and a delivery, each partition's in order.
    class Batch
      include Clock

      # Seconds between looks at leases that wait for a heartbeat.
      FIRST_PAUSE = 0.001
      LONGEST_PAUSE = 0.1

      attr_reader :leases

      def initialize(leases, size, slots)
        @leases = leases
        @slots = slots
        @parts = leases.flat_map { |lease| [lease].product(lease.deliveries) }.each_slice(size).to_a
        @failed_at = 0
      end

      def in_progress = @part.leases

      # Returns what the next handler works on, or nil when each lease has its outcome.
      def next_part
        while (pairs = @parts.shift)
          confirm(pairs.map(&:first).uniq)
          @pairs = pairs.reject { |lease, _| lease.finished? }
          return @part = BatchPart.new(@pairs) if @pairs.any?
        end
      end

      def settle(outcome)
        if outcome.kind == :interrupt
          finish(in_progress, :interrupt)
        elsif @part.refused?
          finish(in_progress, :requeue)
        elsif outcome.kind == :complete
          @part.ends.each { |lease, last| advance(lease, last) }
        else
          @pairs.one? ? in_progress.first.finish(outcome) : halve(outcome)
          @failed_at = now
        end
        report(in_progress) if @parts.any?
      end

      private

      def advance(lease, last)
        following = lease.deliveries[last.offset - lease.deliveries.first.offset + 1]
        following ? lease.advance(following) : lease.finish(Outcome.new(:complete, last))
      end

      def halve(outcome)
        @parts.unshift(*@pairs.in_groups(2, false))
        return unless @failed_at.zero? && outcome.kind != :postpone

        Log.warn "a batch of #{@pairs.size} messages of #{@part.current.queue.inspect} failed, and is tried in " \
                 "parts: #{outcome.reason}"
      end

      # After a failure, the database must answer before the next call. In an outage, each partition would otherwise
      # fail in its turn and use an attempt.
      def confirm(leases)
        pause = FIRST_PAUSE
        until (leases = unconfirmed(leases)).empty?
          leases.each { |lease| lease.hasten unless lease.confirmed_since?(@failed_at) }
          sleep pause
          pause = [pause * 2, LONGEST_PAUSE].min
        end
      end

      # Gives back those that must not go on. A call that could not be stopped holds up its partitions until it ends.
      def unconfirmed(leases)
        over, held = leases.reject(&:finished?).partition { |lease| lease.gone? || @slots.closed? }
        finish(over, :requeue)
        report(over)
        held.all? { |lease| lease.confirmed_since?(@failed_at) && !@slots.abandoned?(lease.subject) } ? [] : held
      end

      # Partitions that have ended do not wait for the rest of the batch.
      def report(leases)
        leases.select(&:finished?).map(&:patience).min&.then { |seconds| @slots.hurry(seconds) }
      end

      def finish(leases, kind)
        leases.each { |lease| lease.finish(Outcome.new(kind, lease.current)) }
      end
    end
  end
end
