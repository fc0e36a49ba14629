# frozen_string_literal: true

module Queen
  class Worker
    # What the worker holds under one token: a job, or consecutive messages of a partition. Its state is one of:
    #
    # [:parked]     it may not start yet, and heartbeats promise that it will not
    # [:confirming] it starts once a heartbeat has been answered
    # [:queued]     the next free slot runs it
    # [:running]    a slot has it
    # [:finished]   its outcome is still to be reported
    class Lease
      include Clock
      extend Clock

      # After fewer seconds of waiting for a slot, the server's own count of the run time is good enough.
      NOTABLE_WAIT = 0.01

      # Seconds after which a cancellation is noticed at the latest.
      class_attribute :longest_heartbeat, default: 5

      attr_reader :token, :subject, :deliveries, :state, :outcome, :deadline, :renew_at, :report_at,
                  :taken_at, :started_at, :heartbeat_interval, :commits
      # The delivery in progress, and the mailbox of its slot.
      attr_accessor :current, :news
      # Leases that share a slot, as the partitions of a batch do, have the first of them here.
      attr_writer :bundle

      # The block completes each lease up to its delivery, and returns whether it could.
      def self.completing(ends)
        whole = ends.select { |lease, delivery| delivery.equal?(lease.deliveries.last) }.keys
        whole.each { |lease| lease.note_completion(Float::INFINITY) }
        done = yield
      ensure
        whole&.each { |lease| lease.note_completion(done ? now : 0) }
      end

      # The time counts from before the statement, so that the lease ends here no later than in the database.
      def initialize(taken, asked_at)
        @taken = taken
        @token = taken.fetch("lease")
        @commits = OwnCommits.new(taken["server_run"])
        @subject = taken.values_at("queue", "group", "partition", "id")
        @deliveries = Delivery.all_of(taken, self)
        @current = deliveries.first
        @heartbeat_interval = [taken.fetch("heartbeat_ms") / 1000.0, longest_heartbeat].min
        @state = :parked
        @taken_at = now
        @report_at = @completed_at = 0
        @mutex = Mutex.new
        renewed(asked_at, taken.fetch("lease_ms"))
      end

      def bundle = @bundle || self
      def source = subject.first(2)
      def log? = @taken.key?("partition")
      def attempt = @taken.fetch("attempt")
      def last_attempt? = @taken.fetch("is_last", false)
      def after_crash? = @taken.fetch("after_crash", false)
      def time_alone = @taken["alone_ms"]&.fdiv(1000)
      def time_limit = @taken["time_limit_ms"]&.fdiv(1000)
      def parked? = state == :parked
      def finished? = state == :finished
      def told_to_stop? = @stopping || false
      def stopping? = told_to_stop? || cancelled?
      def interrupted? = @interrupted || false

      # Whether the handler was told that its result no longer counts, and so may have ended early.
      def signalled? = @signalled || false

      # A slot and the loop may want a queued lease at the same time. Returns whether it was in one of those states.
      def move(from:, to:)
        @mutex.synchronize do
          return false unless Array(from).include?(state)

          @started_at = now if to == :running
          @renew_at = 0 if %i[parked confirming].include?(to)
          @state = to
          true
        end
      end

      def finish(outcome)
        @outcome = outcome
        @finished_at = now
        @state = :finished
      end

      # Does nothing if the lease has started.
      def requeue(**fields)
        finish(Outcome.new(:requeue, current, **fields)) if move(from: %i[parked confirming queued], to: :parked)
      end

      # In a log it also completes the earlier messages, so that a crash counts against the right one.
      def heartbeat
        report(Outcome.new(:extend, current, started: (false if parked?), progress: @meter&.unsent))
      end

      def report(outcome = self.outcome)
        report = outcome.report(token, commits.all)
        return report unless @meter && started_at && started_at - taken_at >= NOTABLE_WAIT

        report.merge(ran_us: (((@finished_at || now) - started_at) * 1e6).round)
      end

      # Lets the reports on a job have its progress and its run time. The mailbox is the loop's.
      def measure(mailbox)
        current.meter = @meter = Meter.new(mailbox) unless log?
      end

      def progress_at = @meter && !gone? ? @meter.due_at : Float::INFINITY

      def renewed(asked_at, milliseconds)
        @meter&.sent
        @renewed_at = asked_at
        @duration = milliseconds / 1000.0
        prolong(asked_at, heartbeat_interval)
      end

      # A transaction has locked the lease, and nobody else can take it until that ends.
      def locked(asked_at)
        prolong(asked_at, [heartbeat_interval / 3, 0.5].min)
      end

      # Whether a heartbeat that was sent since then has been answered, and still holds.
      def confirmed_since?(time) = @confirmed_at >= time && now <= deadline
      def gone? = deadline.infinite?

      # Makes a heartbeat due, and returns whether none was.
      def hasten
        (renew_at > now).tap { @renew_at = 0 }
      end

      # Its outcome could not be recorded just now.
      def defer
        @report_at = now + [heartbeat_interval / 3, 0.5].min
      end

      # The server knows no such lease, which is expected once the application has completed it.
      def lost
        requeue
        @renew_at = @deadline = Float::INFINITY
        @lost = true unless completing?
        news&.post
      end

      # Unlike #cancelled?, this can become false again when a late heartbeat is answered.
      def doubtful?
        @lost || signalled? || interrupted? || (now > deadline && !completing?)
      end

      def cancelled?
        signal if doubtful?
        signalled?
      end

      def signal
        @signalled = true
      end

      def stop
        @stopping = true
      end

      def interrupt
        @interrupted = true
        news&.post
      end

      # Completes the delivery in the application's transaction, and returns whether it could.
      def complete(delivery, pool)
        Lease.completing(self => delivery) { Completion.call(delivery, token, commits.ending(delivery.offset), pool) }
      end

      # The block may end the job's delivery in another way, and returns whether it has.
      def ending(&block) = Lease.completing({ self => current }, &block)

      # The time is infinite while the statement runs, and 0 if it has failed.
      def note_completion(time)
        @successors_at_completion = current.successors.size
        @completed_at = time
      end

      # A later heartbeat that finds the lease neither locked nor gone proves that the completion has rolled back.
      def completing?
        @completed_at >= @renewed_at
      end

      def retry_after_completion?
        outcome.error ? outcome.kind != :fail : current.successors.size > @successors_at_completion
      end

      private

      def prolong(asked_at, next_heartbeat)
        @confirmed_at = asked_at
        @renew_at = asked_at + next_heartbeat
        @deadline = asked_at + (log? ? @duration * 0.9 : @duration)
      end
    end
  end
end
