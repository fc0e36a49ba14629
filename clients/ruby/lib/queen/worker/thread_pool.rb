# frozen_string_literal: true

module Queen
  class Worker
    # The threads that run the application's code. The block gets each lease when it has its outcome.
    class ThreadPool
      include Clock

      def initialize(size, &finished)
        @finished = finished
        @waiting = Thread::Queue.new
        @running = Array.new(size)
        @threads = Array.new(size) { |index| spawn_thread(index) }
      end

      def <<(lease)
        @waiting << lease
      rescue ClosedQueueError
        finish(lease)
      end

      # The leases in progress.
      def leases
        @running.compact
      end

      # Takes no more, hands back what has not begun, and tells the rest that the worker is stopping.
      def close
        @waiting.close
        leases.each(&:stop)
        while (lease = @waiting.pop)
          finish(lease)
        end
      end

      # Ends all work, by force if it has not ended after the grace.
      def interrupt(grace)
        leases.each(&:interrupt)
        deadline = now + grace
        sleep 0.01 until leases.empty? || now >= deadline
        kill
      end

      def kill
        @waiting.close
        @threads.each(&:kill)
      end

      private

      def spawn_thread(index)
        Thread.new do
          Thread.current.name = "queen-#{index + 1}"
          Thread.handle_interrupt(Object => :never) do
            while (lease = killable(:on_blocking) { @waiting.pop })
              hold(index, lease)
            end
          end
        ensure
          # A job has called Thread.exit.
          @threads[index] = spawn_thread(index) if Thread.main.alive? && !@waiting.closed?
        end
      end

      # A thread must not be killed on its way to report a lease, since the dispatcher waits for each.
      def killable(timing, &)
        Thread.handle_interrupt(Object => timing, Interrupt => :never, &)
      end

      def hold(index, lease)
        @running[index] = lease
        killable(:immediate) { work(lease) } unless @waiting.closed?
      ensure
        @running[index] = nil
        finish(lease)
      end

      def finish(lease)
        lease.give_back unless lease.outcome
        @finished.call(lease)
      end

      # The outcome is that of the last message that was looked at: those before it are complete.
      def work(lease)
        lease.deliveries.each do |delivery|
          lease.give_back(delivery)
          break if lease.stopping?

          lease.outcome = nil
          lease.outcome = attempt(lease, delivery)
          lease.cut_short(delivery) if lease.signalled?
          break unless lease.outcome.kind == :complete
        ensure
          lease.outcome ||= lease.cut_short(delivery) if lease.signalled?
          lease.outcome ||= Outcome.new(:retry, delivery, Error.new("the job has ended its thread"))
        end
      end

      # The reloader runs the executor, which returns connections and passes errors to the error reporter.
      # A LoadError or exit fails the job, not the worker.
      # rubocop:disable Lint/RescueException
      def attempt(lease, delivery)
        outcome = nil
        Rails.application.reloader.wrap do
          lease.interruptible { lease.log? ? Performer.consume(delivery, lease.consumer) : Performer.perform(delivery) }
          Outcome.new(:complete, delivery)
        rescue Retry, Postpone, Interrupt => e
          Outcome.of_error(delivery, e)
        rescue Exception => e
          outcome = Outcome.of_error(delivery, e)
          raise
        end
      rescue Exception => e
        outcome || Outcome.of_error(delivery, e)
      end
      # rubocop:enable Lint/RescueException
    end
  end
end
