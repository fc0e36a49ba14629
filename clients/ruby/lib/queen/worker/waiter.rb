# frozen_string_literal: true

module Queen
  class Worker
    # Sleeps in the database when the dispatcher asks it to, and tells it which queues have work.
    class Waiter
      include Clock

      LONGEST_WAIT = 30

      attr_reader :session

      def initialize(sources, dispatcher_mailbox)
        @sources = sources
        @news = dispatcher_mailbox
        @requests = Mailbox.new
        @session = Session.new
        @backoff = Backoff.new
      end

      # Runs before the threads start, so that a worker that cannot work says so and ends.
      def prepare
        Database.check_version(@session.query(Database::VERSION_QUERY).first)
        @sources.prepare(@session)
        @longest_wait = longest_wait
        discovered
      rescue *Session::ERRORS => e
        raise CannotConnect, "cannot connect: #{e.message.strip}" unless @session.connected?

        raise Database.explain(e) || SetupError.new("cannot start: #{e.message.strip}")
      end

      # The block gets the error that has ended the thread.
      def start
        @thread = Thread.new do
          Thread.current.name = "queen-waiter"
          loop { step }
        rescue StandardError => e
          yield e
        end
      end

      # Asks for one :ready event.
      def request
        @requests.post(:wait)
      end

      def kill
        @thread&.kill&.join(1)
        @session.close
      end

      private

      def step
        discover if @discover_at && now >= @discover_at
        @asked ||= @requests.collect(time_to_discovery).any?
        wait if @asked
        @backoff.reset
      rescue *Session::ERRORS => e
        raise Database.explain(e) if Database.explain(e)

        Log.warn "cannot wait for messages, and will try again: #{e.message}"
        @backoff.failed
        sleep until_time(@backoff.resume_at)
      end

      def wait
        timeout = [time_to_discovery, @longest_wait].compact.min
        queues, groups = @sources.wait_list
        return sleep(timeout) if queues.empty?

        ready = Calls.new(@session).wait(queues, groups, timeout)
        return if ready.empty?

        @asked = false
        @news.post(:ready, ready)
      end

      def discover
        discovered
        @sources.discover(@session).each { |queue| Log.info "found the queue #{queue.inspect}" }
      end

      def discovered
        @discover_at = now + Queen.config.discovery_interval.to_f if @sources.open?
      end

      def time_to_discovery
        @discover_at && until_time(@discover_at)
      end

      # Many applications set a statement_timeout, which applies to the wait too.
      def longest_wait
        timeout = @session.value("SELECT setting FROM pg_settings WHERE name = 'statement_timeout'").to_f / 1000
        timeout.zero? ? LONGEST_WAIT : [timeout / 2, LONGEST_WAIT].min
      end
    end
  end
end
