# frozen_string_literal: true

module Queen
  class Worker
    # Runs the application's code for one delivery or one part of a batch, and ends it if it must not go on.
    class Handler
      include Clock

      # Seconds for a killed thread to run its ensure clauses.
      TIME_TO_DIE = 0.5

      # Seconds between the interrupt and the killing of the thread.
      class_attribute :grace, default: 2

      def initialize(runner, lease, consumer, time_limit)
        @runner = runner
        @thread = runner.thread
        @lease = lease
        @delivery = lease.current
        @consumer = consumer
        @time_limit = time_limit || lease.time_limit
        @started_at = now
        @mutex = Mutex.new
      end

      # In the runner's thread.
      def run
        attempt
      ensure
        @ended = true
        Statements.discard_held_connections if @interrupt
      end

      # In the watching thread. Returns whether it has claimed the handler, whose code may still be running then.
      def halt_if_due
        overdue_steps.reject(&:expired?).each { |limit| limit.interrupt(now + grace) }
        return false unless running? && (interrupt = due_interrupt) && claim

        @interrupt = interrupt
        halt
        true
      end

      # Both threads may want to record the outcome. This is true for the first.
      def claim = @mutex.synchronize { !@claimed && (@claimed = true) }
      def outcome = @outcome || early_outcome
      def running? = !@ended && @thread.alive?

      # When to call #halt_if_due. One more look after a short job saves the next ones from waking the watching thread.
      def look_at
        time = [@started_at + time_limit, @give_up_at || @lease.deadline, (@claimed ? @started_at : now) + 1,
                *@delivery.step_limits.map(&:deadline)].min
        @claimed && time <= now ? Float::INFINITY : time
      end

      private

      # The reloader runs the executor, which returns connections. It would report only some kinds of errors.
      # A LoadError or exit fails the job, not the worker.
      # rubocop:disable Lint/RescueException
      def attempt
        Rails.application.reloader.wrap do
          Thread.handle_interrupt(Interrupt => :immediate) { perform }
          conclude { Outcome.of_return(@delivery) }
          advise(@delivery.rescued)
        rescue Exception => e
          conclude { Outcome.of_error(@delivery, e) }
          report(e) if failure?(e)
          advise(e)
        end
      rescue Exception => e
        conclude { Outcome.of_error(@delivery, e) } unless @outcome&.error
      end
      # rubocop:enable Lint/RescueException

      def failure?(error)
        error.is_a?(Retry) ? @delivery.fatal?(error) : !error.is_a?(Postpone) && !error.instance_of?(Interrupt)
      end

      def report(error, reporter = Notice)
        return if @reported

        @reported = true
        reporter.report(error, queen: @delivery.context)
      end

      # The worker cannot tell beforehand: some poolers keep prepared statements, and the data may have its own pooler.
      def advise(error)
        return unless error && Database.statement_mixed_up?(error)

        Notice.once "a job's prepared statement is missing or another client's, as happens behind a pooler in " \
                    "transaction mode: set prepared_statements: false in config/database.yml"
      end

      def perform
        return Performer.consume_batch(@delivery, @consumer, @lease.deliveries) if @lease.is_a?(BatchPart)

        @consumer ? Performer.consume(@delivery, @consumer) : Performer.perform(@delivery)
      end

      # Code that was told to end may have returned without doing its work.
      def conclude
        @outcome = yield unless @interrupt || @lease.signalled?
      end

      def time_limit
        @delivery.time_limit || @time_limit || Float::INFINITY
      end

      def overdue_steps = @delivery.step_limits.select { |limit| now >= limit.deadline }

      # A step that goes on after its own interrupt ends the whole attempt.
      def overtime
        return format("it ran for more than %g s", time_limit) if now >= @started_at + time_limit

        overdue_steps.find(&:expired?)&.reason
      end

      # A job gets time to notice by itself. A consumer gets none, to keep its partition in order.
      def due_interrupt
        return Interrupt.new("the worker is stopping") if @lease.interrupted?

        overtime&.then { |reason| return TimeLimitExceeded.new(reason) }
        return @give_up_at = nil unless @lease.doubtful?

        @give_up_at ||= now + (@lease.log? ? 0 : Queen.config.cancel_grace.to_f)
        Interrupt.new("it was cancelled, or its lease is lost") if now >= @give_up_at
      end

      def halt
        @lease.signal
        @interrupt.set_backtrace(@thread.backtrace)
        Statements.cancel_after(@runner) { @thread.raise(@interrupt) }
        return if @thread.join(grace)

        Statements.cancel_after(@runner) { @thread.kill }
        return if @thread.join(TIME_TO_DIE) || !running?

        Log.warn "#{@delivery.label} cannot be stopped, and goes on without a slot"
      end

      # A lease that has expired uses an attempt, since the work itself may have kept the heartbeats from running.
      def early_outcome
        return failed(@interrupt) if @interrupt.is_a?(TimeLimitExceeded)
        return failed(Error.new("the job has ended its thread")) unless @lease.signalled?
        return Outcome.new(:interrupt, @delivery) if @lease.interrupted?

        Outcome.new(:retry, @delivery, Error.new("the lease was not extended in time"), delay: 0)
      end

      def failed(error)
        report(error, Log)
        Outcome.of_error(@delivery, error)
      end
    end
  end
end
