# frozen_string_literal: true

module Queen
  class Worker
    # The server's calls for workers, as docs/reference/writing-a-worker.md describes them. Each returns a hash.
    #
    # The session is one of the worker's own, or Database for the application's transaction, which has no worker id.
    # A source is a queue and its consumer group, which is nil for a work queue.
    class Protocol
      DECLARE = "SELECT queen.worker_declare($1::uuid, $2::jsonb, $3::jsonb)::text"
      REPORT = "SELECT queen.worker_report($1::uuid, $2::json, $3::jsonb)::text"
      TAKE = "SELECT queen.worker_take($1::uuid, $2::text[], $3::text[], $4::int, $5::json, $6::jsonb)::text"
      # A CALL expands its defaults in each execution, even if it is prepared, so all arguments are given.
      WAIT = "CALL queen.worker_wait($1::uuid, $2::text[], $3::text[], $4::int, $5::json, $6::interval, " \
             "$7::jsonb, NULL)"

      def initialize(session, worker_id = nil)
        @session = session
        @worker_id = worker_id
      end

      def declare(declaration, **options)
        Codec.parse(@session.value(DECLARE, @worker_id, Codec.generate(declaration), Codec.generate(options)))
      end

      def report(reports, **options)
        Codec.parse(@session.value(REPORT, @worker_id, ascii(reports), with_pid(options)))
      end

      def take(sources, slots, reports, **options)
        Codec.parse(@session.value(TAKE, @worker_id, *arrays(sources), slots, ascii(reports), with_pid(options)))
      end

      # Returns one delivery of the source, or nil. A test's take neither checks nor counts rates.
      def take_for_test(source, **options)
        loop do
          result = take([source], 1, [], test: true, **options)
          result["problems"].each { Notice.once "a queue is passed over: #{_1['error']}" }
          return result["deliveries"].first if result["deliveries"].any? || !result["more"]
        end
      end

      def wait(sources, seconds, slots = 0, reports = nil, **options)
        values = [@worker_id, *arrays(sources), slots, ascii(reports), Codec.interval(seconds), with_pid(options)]
        Codec.parse(@session.value(WAIT, *values, wait: seconds))
      end

      private

      def arrays(sources)
        @arrays = [sources.map(&:first), sources.map(&:last)].map { Codec.array(_1) } unless sources.equal?(@sources)
        @sources = sources
        @arrays
      end

      # A character that the database's encoding lacks would otherwise fail all reports.
      def ascii(reports)
        JSON.generate(reports, ascii_only: true) if reports
      end

      def with_pid(options)
        Codec.generate({ **options, backend_pid: @worker_id && @session.backend_pid }.compact)
      end
    end
  end
end
