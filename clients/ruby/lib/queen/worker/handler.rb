# frozen_string_literal: true

module Queen
  class Worker
    # Runs the application's code for one delivery, and ends it if it must not go on. The code gets a new thread, so it
    # finds nothing that an earlier job has left in thread or fiber variables.
    class Handler
      include Clock

      # Ruby gives such a thread an eighth of the usual time slice. The loop waits for each busy thread several times in
      # each statement.
      PRIORITY = -3
      # Seconds for a killed thread to run its ensure clauses.
      TIME_TO_DIE = 0.5

      # Seconds between the interrupt and the killing of the thread.
      class_attribute :grace, default: 2

      def initialize(lease, consumer, time_limit)
        @lease = lease
        @delivery = lease.current
        @consumer = consumer
        @time_limit = time_limit || lease.time_limit
      end

      # Returns the outcome, even if the code is still running then.
      def call
        @started_at = now
        @thread = spawn(Thread.current.name.sub("-slot", ""))
        @lease.news.collect(time_to_look) until @ended || (@interrupt = due_interrupt)
        halt if @interrupt
        @outcome || early_outcome
      ensure
        @thread&.kill unless @ended
      end

      def running?
        !@ended && @thread.alive?
      end

      private

      # The thread inherits the mask, so an interrupt reaches only the application's code, and not Rails' cleanup.
      def spawn(name)
        Thread.handle_interrupt(Interrupt => :never) do
          Thread.new do
            Thread.current.name = name
            Thread.current.priority = PRIORITY
            @fiber = Fiber.current
            attempt
          ensure
            @ended = true
            @lease.news.post
          end
        end
      end

      # The reloader runs the executor, which returns connections and passes errors to the error reporter.
      # A LoadError or exit fails the job, not the worker.
      # rubocop:disable Lint/RescueException
      def attempt
        Rails.application.reloader.wrap do
          Thread.handle_interrupt(Interrupt => :immediate) { perform }
          conclude { Outcome.of_return(@delivery) }
        rescue Exception => e
          conclude { Outcome.of_error(@delivery, e) }
          raise unless e.is_a?(Retry) || e.is_a?(Postpone) || e.instance_of?(Interrupt)
        end
      rescue Exception => e
        conclude { Outcome.of_error(@delivery, e) } unless @outcome&.error
      end
      # rubocop:enable Lint/RescueException

      def perform
        @consumer ? Performer.consume(@delivery, @consumer) : Performer.perform(@delivery)
      end

      # Code that was told to end may have returned without doing its work.
      def conclude
        @outcome = yield unless @interrupt || @lease.signalled?
      end

      def time_limit
        @delivery.time_limit || @time_limit || Float::INFINITY
      end

      def time_to_look
        [until_time([@started_at + time_limit, @give_up_at || @lease.deadline].min), 1].min.clamp(0.02..)
      end

      # A job gets time to notice by itself. A consumer gets none, to keep its partition in order.
      def due_interrupt
        return Interrupt.new("the worker is stopping") if @lease.interrupted?
        return TimeLimitExceeded.new(format("it ran for more than %g s", time_limit)) if now >= @started_at + time_limit
        return @give_up_at = nil unless @lease.doubtful?

        @give_up_at ||= now + (@lease.log? ? 0 : Queen.config.cancel_grace.to_f)
        Interrupt.new("it was cancelled, or its lease is lost") if now >= @give_up_at
      end

      def halt
        @lease.signal
        @interrupt.set_backtrace(@thread.backtrace)
        Statements.cancel_after([@thread, @fiber].compact) { @thread.raise(@interrupt) }
        return if @thread.join(grace) || @thread.kill.join(TIME_TO_DIE)

        Log.warn "#{@delivery.label} cannot be stopped, and goes on without a slot"
      end

      # A lease that has expired uses an attempt, since the work itself may have kept the heartbeats from running.
      def early_outcome
        return Outcome.new(:retry, @delivery, @interrupt) if @interrupt.is_a?(TimeLimitExceeded)
        return Outcome.new(:retry, @delivery, Error.new("the job has ended its thread")) unless @lease.signalled?
        return Outcome.new(:interrupt, @delivery) if @lease.interrupted?

        Outcome.new(:retry, @delivery, Error.new("the lease was not extended in time"), delay: 0)
      end
    end
  end
end
