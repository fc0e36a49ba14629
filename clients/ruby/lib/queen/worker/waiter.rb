# frozen_string_literal: true

module Queen
  class Worker
    # Keeps one connection waiting in the database, and posts each result to the loop. When the loop wants no news, it
    # waits on no queues, because the server sees through a pooler only the death of a worker that waits.
    # It pauses while the loop waits in its place.
    class Waiter
      include Clock

      LONGEST_WAIT = 30
      # Seconds for which it expects the loop to say what to wait for next. That saves a call to end the wrong wait.
      TIME_TO_TAKE = 0.25

      attr_reader :session

      def initialize(worker_id, sources, mailbox)
        @sources = sources
        @mailbox = mailbox
        @session = Session.new
        @protocol = Protocol.new(@session, worker_id)
        @backoff = Backoff.new
        @deaf = @sent = false
        @resume_at = 0
        @monitor = Monitor.new
        @changed = @monitor.new_cond
      end

      # The block gets the error that has ended the thread.
      def start
        @discover_at = next_discovery
        @thread = Thread.new do
          Thread.current.name = "queen-waiter"
          @monitor.synchronize { @changed.wait_while { @wanted.nil? } }
          step until @closed
        rescue StandardError => e
          yield e
        end
      end

      # Says whether the loop wants to hear of ready queues. The first call begins the waiting.
      def want(wanted)
        change { @wanted = wanted } unless @wanted == wanted
      end

      # Begins no wait for so many seconds.
      def pause(seconds)
        change { @resume_at = now + seconds }
      end

      def waiting? = @sent

      # Whether the loop must end a wait on no queues. It is true only once for each wait.
      def claim_wake
        @monitor.synchronize { @deaf.tap { @deaf = false } }
      end

      # Returns when a wait has been sent, or after a moment.
      def await_wait
        @monitor.synchronize { @changed.wait(TIME_TO_TAKE) unless @sent || failing? }
      end

      def refused_for?(seconds) = @backoff.refused_for?(seconds)

      def failing?
        !@backoff.reason.nil?
      end

      # Its next call ends a wait of the loop's.
      def stop
        change { @state = "stopping" }
      end

      # Begins no further wait.
      def close
        @closed = true
        want(false)
      end

      # The loop's last call has usually ended the wait.
      def kill
        @thread&.join(TIME_TO_TAKE) if @closed
        @thread&.kill&.join(1)
        @session.close
      end

      private

      def step
        discover if now >= @discover_at
        return if rest

        result = wait
        @backoff.reset
        heard_of_work if result.fetch("ready").any?
        @mailbox.post(result)
        @monitor.synchronize { @changed.wait(TIME_TO_TAKE) if @wanted.nil? }
      rescue *Session::ERRORS => e
        failed(e)
      end

      # Returns whether it was paused.
      def rest
        @monitor.synchronize do
          return false if @state || failing? || now >= @resume_at

          @changed.wait(until_time([@resume_at, @discover_at, now + LONGEST_WAIT].min))
          true
        end
      end

      # The server may have woken this session instead of the loop's, whose wait the next one here ends.
      def heard_of_work
        @wanted = nil
        @resume_at = 0
      end

      # After a failure, the first wait is a mere look, so that the health check learns at once of the recovery.
      def wait
        sources = @monitor.synchronize { (@deaf = !@wanted) ? [] : @sources.list }
        seconds = failing? ? 0 : [until_time(@discover_at), LONGEST_WAIT].min
        @protocol.wait(sources, seconds, state: @state) { change { @sent = true } }
      ensure
        @deaf = @sent = false
      end

      def failed(error)
        setup_error = Database.explain(error)
        raise setup_error if setup_error

        @backoff.failed("cannot wait for messages, and will try again: #{error.message}", error:)
        sleep until_time(@backoff.resume_at)
      end

      def discover
        found = @sources.discover(@session)
        found.each { |queue| Log.info "found the queue #{queue.inspect}" }
        @mailbox.post if found.any?
      ensure
        @discover_at = next_discovery
      end

      def next_discovery
        @sources.open? ? now + Queen.config.discovery_interval.to_f : Float::INFINITY
      end

      def change
        @monitor.synchronize do
          yield
          @changed.broadcast
        end
      end
    end
  end
end
