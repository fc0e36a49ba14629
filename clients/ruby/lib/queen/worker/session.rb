# frozen_string_literal: true

module Queen
  class Worker
    # One of the worker's two connections. It is set up like the application's, but takes no place in their pool.
    class Session
      # Without them, a server that has vanished would be waited for for hours.
      DEFAULTS = { connect_timeout: 10, keepalives_idle: 10, keepalives_interval: 5, keepalives_count: 3,
                   tcp_user_timeout: 25_000 }.freeze
      OVERRIDES = { prepared_statements: false, encoding: "utf8" }.freeze
      # A transaction of the application may have locked a message, and must not hold up the heartbeats of the others.
      SHORT_LOCK_TIMEOUT = "set_config('lock_timeout', '100ms', true) <> ''"
      ARRAY = PG::TextEncoder::Array.new
      STRINGS = PG::TypeMapAllStrings.new
      # What a lost connection can raise, from connecting on.
      ERRORS = [PG::Error, ActiveRecord::ActiveRecordError, IOError, SystemCallError].freeze

      def self.sqlstate(error)
        error.try(:result)&.error_field(PG::PG_DIAG_SQLSTATE)
      end

      # Connects if necessary, and returns the rows as hashes of strings.
      def query(sql, *values)
        values = values.map { |value| value.is_a?(Array) ? ARRAY.encode(value).force_encoding("UTF-8") : value&.to_s }
        connection.exec_params(sql, values, 0, STRINGS) { |result| result.map_types!(STRINGS).to_a }
      rescue *ERRORS => e
        close if broken?(e)
        raise
      end

      def value(sql, *values)
        query(sql, *values).first&.values&.first
      end

      # Runs a SELECT of one boolean that has no WHERE clause.
      def done?(sql, *values)
        value("#{sql} WHERE #{SHORT_LOCK_TIMEOUT}", *values) == "t"
      end

      def connected?
        !@connection.nil?
      end

      def transaction
        query("BEGIN ISOLATION LEVEL READ COMMITTED")
        yield.tap { query("COMMIT") }
      rescue StandardError
        query("ROLLBACK") if @connection && @connection.transaction_status != PG::PQTRANS_IDLE
        raise
      end

      def close
        @connection.close if @connection && !@connection.finished?
        @connection = nil
      end

      # In a child process: lets go of the socket without a word to the server.
      def discard
        @connection&.socket_io&.reopen(IO::NULL)
      rescue *ERRORS
        nil
      end

      private

      def connection
        return @connection if @connection

        @connection = new_adapter.raw_connection
        @connection.set_notice_processor { |text| Log.warn(text) }
        # Behind a pooler, which makes up its process id, the setting would stay with another client's session.
        query("SELECT set_config('default_transaction_isolation', 'read committed', false) " \
              "WHERE pg_backend_pid() = $1", @connection.backend_pid)
        @connection
      end

      def new_adapter
        base = Database.pool.db_config
        settings = DEFAULTS.merge({ application_name: }, base.configuration_hash, OVERRIDES)
        return ActiveRecord::Base.public_send(base.adapter_method, settings) unless base.respond_to?(:new_connection)

        ActiveRecord::DatabaseConfigurations::HashConfig.new(base.env_name, base.name, settings).new_connection
      end

      # The server keeps 63 bytes, which must include the process id.
      def application_name
        pid = ":#{Process.pid}"
        ENV["PGAPPNAME"].presence || "#{"queen-jobs #{Socket.gethostname}".byteslice(0, 63 - pid.size).scrub('')}#{pid}"
      end

      # After a failover, the old primary may come back as a standby.
      def broken?(error)
        state = Session.sqlstate(error)
        state.nil? || state.start_with?("08", "57P", "25006") || @connection&.status != PG::CONNECTION_OK
      end
    end
  end
end
