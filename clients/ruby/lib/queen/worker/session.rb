# frozen_string_literal: true

module Queen
  class Worker
    # One of the worker's two connections. It connects when it is needed, and no statement waits forever. Statements
    # are prepared, unless the connection leads to a pooler.
    class Session
      STRINGS = PG::TypeMapAllStrings.new
      # What a lost connection can raise, from connecting on.
      ERRORS = [PG::Error, ActiveRecord::ActiveRecordError, IOError, SystemCallError, Timeout::Error].freeze
      # A prepared statement is missing, exists already, or is out of date. It has not run then.
      NOT_PREPARED = [PG::InvalidSqlStatementName, PG::DuplicatePstatement, PG::FeatureNotSupported].freeze

      # Seconds of silence after which the connection is replaced. The time that a statement spends waiting for busy
      # threads of this process does not count.
      class_attribute :patience, default: 30

      def initialize
        @connector = Connector.new
      end

      # Returns the rows as hashes of strings. +wait+ is for how many seconds the statement is meant to sleep.
      def query(sql, *values, wait: 0)
        connect
        execute(sql, values.map { |value| value&.to_s }, wait)
      rescue *ERRORS => e
        close if broken?(e)
        raise
      end

      def value(...)
        query(...).first&.values&.first
      end

      def connect
        connection
        nil
      end

      def backend_pid
        connection.backend_pid
      end

      # With which another process can open the same connection. libpq knows only the addresses that pg has chosen,
      # and a password that the application has not given may expire.
      def keywords
        connection.conninfo_hash.merge(@connector.given(%i[host hostaddr port password])).compact_blank
      end

      def connected?
        !@connection.nil?
      end

      def close
        @connection.close if @connection && !@connection.finished?
        @connection = @prepared = nil
      end

      # In a child process: lets go of the socket without a word to the server.
      def discard
        (@connection ? [@connection] : @connector.connections).each do |connection|
          connection.socket_io.reopen(IO::NULL)
        rescue *ERRORS
          nil
        end
      end

      private

      def connection
        return @connection if @connection

        @connection = @connector.connect(patience)
        @connection.setnonblocking(true)
        @connection.set_notice_processor { |text| Log.warn(text) }
        # Behind a pooler, which makes up its process id, the setting would stay with another client's session.
        direct = value("SELECT set_config('default_transaction_isolation', 'read committed', false) " \
                       "WHERE pg_backend_pid() = $1", @connection.backend_pid)
        @prepared = {} if direct
        @connection
      end

      def execute(sql, values, wait)
        if @prepared
          @connection.send_query_prepared(@prepared[sql] ||= prepare(sql), values, 0, STRINGS)
        else
          @connection.send_query_params(sql, values, 0, STRINGS)
        end
        exchange(wait)
      rescue *NOT_PREPARED
        raise unless @prepared

        # A proxy that resets or swaps sessions would do so again.
        @prepared = nil
        retry
      end

      # In a session that a proxy shares, a name must not stand for another client's statement.
      def prepare(sql)
        name = "queen_#{Digest::SHA256.hexdigest(sql)[0, 16]}"
        @connection.send_prepare(name, sql)
        exchange(0)
        name
      end

      def exchange(wait)
        at_once = @connection.sync_flush
        await(IO::READABLE | IO::WRITABLE, patience) until at_once || @connection.sync_flush
        # Sending a long statement also reads, so its answer may be here already.
        await(IO::READABLE, wait + patience) if at_once
        receive(wait + patience)
      end

      # The commit can still fail after the rows have come, so all results are read.
      def receive(seconds)
        results = []
        loop do
          await(IO::READABLE, seconds) while @connection.is_busy
          results << (@connection.sync_get_result or break)
        end
        results.each(&:check).first.map_types!(STRINGS).to_a
      ensure
        results.each { |result| result.clear if result.result_status == PG::PGRES_TUPLES_OK }
      end

      def await(events, seconds)
        @connection.socket_io.wait(events, seconds) or raise Timeout::Error, "no answer for #{seconds.round} seconds"
        @connection.consume_input
      end

      # After a failover, the old primary may come back as a standby. An internal error may come from a prepared
      # CALL whose procedure has been replaced.
      def broken?(error)
        state = Database.sqlstate(error)
        state.nil? || state.start_with?("08", "57P", "25006", "XX") || @connection&.status != PG::CONNECTION_OK
      end
    end
  end
end
