# frozen_string_literal: true

module Queen
  class Worker
    # What the worker holds under one token: a job, or consecutive messages of a partition. Its state is one of:
    #
    # [:ready]    it may start when a slot is free
    # [:parked]   its heartbeats promise that it will ask before it starts
    # [:asking]   its heartbeats ask to start
    # [:alone]    its heartbeats ask to run alone
    # [:running]  a slot has it
    # [:finished] its outcome is still to be reported
    class Lease
      include Clock
      extend Clock

      STARTS = { asking: "now", alone: "alone" }.freeze

      # The subject is the job or the partition, which stays the same in another delivery.
      attr_reader :token, :subject, :deliveries, :outcome, :deadline, :commits
      # The delivery in progress.
      attr_reader :current
      # The mailbox of its slot.
      attr_accessor :news

      # The block completes each lease up to its delivery, and returns whether it could.
      def self.completing(ends)
        whole = ends.select { |lease, delivery| delivery.equal?(lease.deliveries.last) }.keys
        whole.each { |lease| lease.note_completion(Float::INFINITY) }
        done = yield
      ensure
        whole&.each { |lease| lease.note_completion(done ? now : 0) }
      end

      # The time counts from before the statement, so that the lease ends here no later than in the database.
      # A test helper's lease has no loop.
      def initialize(taken, asked_at, loop = nil)
        @taken = taken
        @loop = loop
        @token = taken.fetch("lease")
        @commits = OwnCommits.new(taken["server_run"])
        @subject = taken["id"] || taken.values_at("queue", "group", "partition")
        @deliveries = Delivery.all_of(taken, self)
        @current = deliveries.first
        @state = taken.key?("alone_ms") ? :alone : :ready
        @taken_at = now
        @completed_at = 0
        renew(asked_at, taken.fetch("lease_ms"))
      end

      def source = @taken.values_at("queue", "group")
      def log? = @taken.key?("partition")
      def attempt = @taken.fetch("attempt")
      def last_attempt? = @taken.key?("is_last")
      def time_limit = @taken["time_limit_ms"]&.fdiv(1000)
      # Seconds for which its outcome may wait for the next call.
      def patience = @taken.fetch("report_ms", 0) / 1000.0
      def ready? = @state == :ready
      def alone? = @state == :alone
      def finished? = @state == :finished
      def started? = !@started_at.nil?
      def told_to_stop? = @stopping || false
      def stopping? = told_to_stop? || cancelled?
      def interrupted? = @interrupted || false

      # Whether the handler was told that its result no longer counts, and so may have ended early.
      def signalled? = @signalled || false

      # Whether another job's crash would do it harm while it waits for a slot, or has become likely to.
      def at_risk?
        last_attempt? || @taken.key?("after_crash") || now > @taken_at + (@taken.fetch("heartbeat_ms") / 2000.0)
      end

      def park
        @state = :parked
      end

      # Returns whether it was parked.
      def ask
        (@state == :parked).tap { @state = :asking }
      end

      def start
        @state = :running
        @started_at = now
      end

      # A heartbeat soon completes the earlier messages, so that a crash counts against the right one.
      def advance(delivery)
        @current = delivery
        meter.note(delivery.offset)
      end

      def progress(values)
        meter.note(values) if @loop
      end

      def finish(outcome)
        @outcome = outcome
        @ran_us = ((now - @started_at) * 1e6).round if started? && !log?
        @state = :finished
      end

      def requeue(**fields) = finish(Outcome.new(:requeue, current, **fields))

      # Its outcome, or a heartbeat unless the server knows no such lease.
      def report
        return outcome.report(token, commits.all, @ran_us) if finished?

        heartbeat unless gone?
      end

      # When its heartbeat will have something new.
      def news_at = @meter && !gone? && !finished? ? @meter.due_at : NEVER

      # The server has extended it only if the answer has a time.
      def held(asked_at, answer)
        @meter&.sent
        @confirmed_at = asked_at
        renew(asked_at, answer["lease_ms"]) if answer.key?("lease_ms")
        return unless answer["start"]

        @hastened = false
        @state = :ready if @state == :asking
      end

      # A transaction has locked the lease, and nobody else can take it until that ends.
      def locked(asked_at) = prolong(asked_at)

      # Whether a heartbeat that was sent since then has been answered, and still holds.
      def confirmed_since?(time) = @confirmed_at >= time && now <= deadline
      def gone? = deadline.infinite?

      # Asks the server at once whether the lease holds.
      def hasten
        return if @hastened

        @hastened = true
        @loop.hurry(0)
      end

      # The server knows no such lease, which is expected once the application has completed it.
      def lost
        @deadline = NEVER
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

      def meter = @meter ||= Meter.new(@loop)

      # The server applies a heartbeat with a start, an offset or a progress at once, so those must be new.
      def heartbeat
        unsent = @meter&.unsent
        own = if log?
                { offset: unsent && current.offset, committed: commits.all }
              else
                { id: subject, progress: unsent && Progress.dump(*unsent) }
              end
        { lease: token, outcome: :extend, start: @hastened ? "now" : STARTS[@state],
          started: (false if @state == :parked), **own }.compact
      end

      def renew(asked_at, milliseconds)
        @renewed_at = asked_at
        @duration = milliseconds / 1000.0
        prolong(asked_at)
      end

      def prolong(asked_at)
        @confirmed_at = asked_at
        @deadline = asked_at + (log? ? @duration * 0.9 : @duration) unless @deadline == NEVER
      end
    end
  end
end
