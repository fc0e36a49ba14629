# frozen_string_literal: true

module Queen
  class Worker
    # The server as the loop sees it: the first connection, what stays the same in each call, and what goes wrong.
    class Server
      include Clock

      # Seconds after which a call behind a pooler is woken, since the server takes a long silence for a death.
      POOLED_WAIT = 5
      # Seconds between two tries while leases are held, which may have been cut short.
      SHORT_PAUSE = 0.5

      delegate :refused_for?, to: :@backoff

      def initialize(worker_id, settings, sources)
        @settings = settings
        @sources = sources
        @session = Session.new
        @protocol = Protocol.new(@session, worker_id)
        @declaration = Declaration.new(@protocol, sources, settings.concurrency)
        @witness = Witness.new(worker_id)
        @backoff = Backoff.new
        @pace_ms = read_pace
      end

      # Runs before the threads start, so that a worker that cannot work says so and ends.
      def prepare
        @session.connect
        @sources.prepare
        @options = { batch_size: @settings.batch_size, limits: @sources.limits.presence, in_order: @settings.in_order,
                     pace_ms: @pace_ms, may_block: true }
        @declaration.introduce(@session)
      rescue Extension::Outdated => e
        @settings.burst ? raise : @backoff.failed(e.message)
      rescue *Session::ERRORS => e
        raise CannotConnect, "cannot connect: #{e.message.strip}" unless @session.connected?

        raise Database.explain(e) || SetupError.new("cannot start: #{e.message.strip}")
      end

      # Does nothing unless a declaration is due. After a failure, the outcomes and heartbeats come first.
      def declare
        return @declaration.introduce(@session) unless introduced?

        @declaration.declare if @declaration.due? && !failing?
      end

      def wait(reports, seconds:, slots:, **options)
        seconds = 0 if options[:state] == "working" && @declaration.due?
        result = @protocol.wait(in_turn(options[:take]), seconds, slots, reports, **@options, **options)
        @backoff.reset
        @pooled = result.key?("pooled")
        @witness.start(@session) if result["needs_witness"]
        # This raises if no queue is usable, and a stopping worker needs its answers all the same.
        @declaration.note(result) if options[:state] == "working"
        result
      end

      # When a call that begins now is to be woken at the latest.
      def due_at = @pooled ? now + POOLED_WAIT : NEVER

      # Whether a burst has seen all of its queues. Its jobs may have sent to new ones.
      def all_declared?
        @declaration.settled? && @sources.discover(@session).empty? && @declaration.served.equal?(@sources.list)
      end

      # Returns the seconds until the next try. The block gets an error that only an operator can fix.
      def failed(error, holding:)
        return @backoff.failed(error.message) if error.is_a?(Extension::Outdated)

        setup_error = error.is_a?(SetupError) ? error : Database.explain(error)
        yield setup_error if setup_error
        reason = setup_error&.message || "a call to the database failed, and will be repeated: #{error.message}"
        @backoff.failed(reason, holding ? SHORT_PAUSE : Backoff::LONGEST, error:)
      end

      def introduced? = !@declaration.served.nil?
      def failing? = !@backoff.reason.nil?

      # Anyone may ask, so this has none of the server's words.
      def trouble
        @declaration.awaited_update || ("the database does not answer" if failing?)
      end

      def close = [@session, @witness].each(&:close)
      def discard = [@session, @witness].each(&:discard)

      private

      def read_pace
        text = ENV["QUEEN_PACE"].to_s.scrub.presence or return
        return text.to_i if text.match?(/\A\d+\z/) && text.to_i <= 1000

        raise SetupError, "QUEEN_PACE must be a number of milliseconds from 0 to 1000, not #{text.inspect}"
      end

      # The order is only among the work queues, which together take turns with each log.
      def in_turn(number)
        return @declaration.served unless @settings.in_order

        logs, queues = @declaration.served.partition(&:last)
        [queues, *logs.map { |log| [log] }].rotate(number).flatten(1)
      end
    end
  end
end
