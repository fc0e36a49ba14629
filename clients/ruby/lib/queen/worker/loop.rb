# frozen_string_literal: true

module Queen
  class Worker
    # Declares, reports and takes, in a thread and on a connection of its own. It runs none of the application's code.
    class Loop
      include Clock

      LONGEST_SLEEP = 30
      # Seconds without a turn after which the loop counts as stuck. That is more than the deadlines of a turn allow.
      STUCK_AFTER = 300

      attr_reader :session, :waiter, :witness, :slots

      def initialize(settings, sources)
        worker_id = SecureRandom.uuid
        @burst = settings.burst
        @sources = sources
        @mailbox = Mailbox.new
        @session = Session.new
        @protocol = Protocol.new(@session, worker_id)
        @declaration = Declaration.new(@protocol, sources, settings.concurrency)
        @waiter = Waiter.new(worker_id, sources, @mailbox)
        @witness = Witness.new(worker_id)
        @taker = Taker.new(@protocol, settings, sources, waiter)
        @slots = Slots.new(settings, sources, @mailbox)
        @leases = Leases.new
        @capacity = Capacity.new(settings, sources, @leases, @slots)
        @backoff = Backoff.new
      end

      # Runs before the threads start, so that a worker that cannot work says so and ends.
      def prepare
        @session.connect
        # It must be waiting when the first job starts. If it cannot connect yet, it says so later.
        suppress(*Session::ERRORS) { waiter.session.connect }
        @sources.prepare
        @declaration.introduce(@session)
      rescue Extension::Outdated => e
        @burst ? raise : failed(e)
      rescue *Session::ERRORS => e
        raise CannotConnect, "cannot connect: #{e.message.strip}" unless @session.connected?

        raise Database.explain(e) || SetupError.new("cannot start: #{e.message.strip}")
      end

      # The block is called when the worker should stop, with the error if there is one.
      def start(&ended)
        @ended = ended
        @turned_at = now
        [slots, waiter].each { |part| part.start(&ended) }
        @thread = Thread.new do
          Thread.current.name = "queen-loop"
          turn until @leaving && settled?
          sign_off
        rescue StandardError, NoMemoryError => e
          ended.call(e)
        end
      end

      def stop
        @leaving = true
        quiet
      end

      def quiet
        @stopping = true
        slots.close
        waiter.stop
        @mailbox.post
      end

      def join(timeout) = !@thread.join(timeout).nil?
      def live? = @thread.nil? || (@thread.alive? ? now < @turned_at + STUCK_AFTER : @leaving || false)
      # Only a restart brings a new password. That would lose outcomes, so leases get as long as they last by default.
      def refused? = @backoff.refused_for?(holding? ? 300 : 60) || (!holding? && waiter.refused_for?(60))
      def holding? = !@leases.empty?
      def settled? = @taker.unanswered.nil? && !holding?

      # Why the worker is not ready, or nil. Anyone may ask, so it has none of the server's words.
      def trouble
        return "the worker is stopping" if @stopping
        return "the worker is starting" unless @thread
        return @declaration.awaited_update if @declaration.awaited_update

        "the database does not answer" if @backoff.reason || waiter.failing?
      end

      def kill
        @thread&.kill&.join(1)
        [slots, waiter].each(&:kill)
        [@session, witness].each(&:close)
      end

      private

      def turn
        results = @mailbox.collect(time_to_sleep).flatten
        @turned_at = now
        results.each { |result| note(result) }
        @stopping ? @leases.unfinished.each(&:requeue) : @capacity.review
        call if @backoff.over?
      rescue SetupError, *Session::ERRORS => e
        failed(e)
      end

      # A call that has failed may have carried outcomes, heartbeats or a wake-up, so those come first.
      def call
        @declaration.introduce(@session) unless @declaration.served
        report(everything: true, wake: true) if @backoff.reason || @stopping != @said_stopping
        @declaration.declare if declare_at <= now
        if room.positive? && (@taker.due_at <= now || @leases.just_ended.any?)
          take
        elsif @leases.due_at <= now
          report
        end
        listen
        @backoff.reset
      end

      def report(everything: false, **options)
        stopping = @stopping
        options = { state: ("stopping" if stopping), unanswered: @taker.unanswered&.then { [_1] }, **options }
        result = @leases.report(slots, everything:) { |reports| @protocol.report(reports, **options) }
        @taker.unanswered = nil
        @said_stopping = stopping
        note(result)
      end

      def take
        asked_at = now
        result = report_and_take
        taken = result.fetch("deliveries").map { |delivery| Lease.new(delivery, asked_at) }
        taken.each { |lease| lease.measure(@mailbox) }
        waiter.want(!@taker.expecting?)
        # A job may kill the process at once, and a pooler would hide that unless the worker is waiting.
        waiter.await_wait if result["pooled"] && taken.any?
        @capacity.admit(taken)
        @taker.unanswered = nil
        note(result)
      rescue PG::ServerError
        @taker.unanswered = nil if @session.connected?
        raise
      end

      # Leases end at any moment. The reports come last, so that they include all that was counted as ended.
      def report_and_take
        ended = @leases.just_ended
        count = room
        @leases.report(slots, everything: false) do |reports|
          @taker.take(@declaration.served, count, reports, ended:, idle: ended.size == @leases.size)
        end
      end

      def note(result)
        @taker.expect_work(result["ready"]) if result["ready"]&.any?
        witness.start(@session) if result["needs_witness"]
        @declaration.note(result)
      end

      def listen
        wanted = room.positive? && !@taker.expecting?
        return look_once if wanted && @burst && !holding? && @declaration.settled?

        waiter.want(wanted)
        report(wake: true) if wanted && waiter.claim_wake
      end

      # An empty take does not prove that the queues are empty. A take without a worker lets flows catch up.
      def look_once
        @session.query("SELECT queen.worker_take(NULL, '{}', NULL, 0)")
        @sources.discover(@session)
        note(@protocol.wait(@sources.list, 0))
        return if @taker.expecting?

        stop
        @ended.call(nil)
      end

      def sign_off
        waiter.close
        report(state: "stopped")
      rescue *Session::ERRORS
        # Nothing is held, and the server forgets a silent worker by itself.
        nil
      end

      # While leases are held, the pause stays short, since they may have been cut.
      def failed(error)
        return @backoff.failed(error.message) if error.is_a?(Extension::Outdated)

        setup_error = error.is_a?(SetupError) ? error : Database.explain(error)
        @ended.call(setup_error) if setup_error
        reason = setup_error&.message || "a call to the database failed, and will be repeated: #{error.message}"
        longest = @leases.all.map { |lease| lease.heartbeat_interval / 5 }.min
        @backoff.failed(reason, longest || Backoff::LONGEST, error:)
      end

      def room = @stopping ? 0 : @capacity.room
      def declare_at = @stopping ? Float::INFINITY : @declaration.due_at

      def time_to_sleep
        return until_time(@backoff.resume_at) if @backoff.reason

        until_time([@leases.due_at, declare_at, (@taker.due_at if room.positive?), now + LONGEST_SLEEP].compact.min)
      end
    end
  end
end
