# frozen_string_literal: true

module Queen
  class Worker
    # Ends the loop's call when the next one is due. It has the second connection, which opens when it is first needed.
    class Waker
      include Clock

      # Seconds after which a call that goes on is woken again.
      INTERVAL = 5

      def initialize(worker_id)
        @session = Session.new
        @protocol = Protocol.new(@session, worker_id)
        @in_use = Mutex.new
        @lock = Mutex.new
        @changed = ConditionVariable.new
        @wake_at = @sleeps_until = NEVER
      end

      # The block gets the error that has ended the thread.
      def start
        @thread = Thread.new do
          Thread.current.name = "queen-waker"
          loop { wake if await }
        rescue StandardError => e
          yield e
        end
      end

      # Most calls end in time, so the thread is roused only if it would oversleep.
      def wake_at(time)
        @lock.synchronize do
          @wake_at = time
          @changed.signal if time < @sleeps_until
        end
      end

      # Lends the connection for one statement.
      def query(...) = @in_use.synchronize { @session.query(...) }
      def discard = @session.discard

      def close
        @thread&.kill&.join(1)
        @session.close
      end

      private

      # Sleeps once, and returns whether the call is to be woken.
      def await
        @lock.synchronize do
          @sleeps_until = @wake_at
          @changed.wait(@lock, @wake_at.finite? ? until_time(@wake_at) : nil) if now < @wake_at
          (now >= @wake_at).tap { |due| @wake_at = now + INTERVAL if due }
        end
      end

      # If this fails, the call ends with its timeout. A connection that broke while it was idle is replaced at once.
      def wake
        was_connected = @session.connected?
        @in_use.synchronize { @protocol.report(nil, wake: true) }
      rescue *Session::ERRORS
        retry if was_connected && !@session.connected?
      end
    end
  end
end
