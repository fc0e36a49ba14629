# frozen_string_literal: true

module Queen
  # Calls queen on the application's own connection, and so in its transaction.
  module Database
    INSTALL = 'Add enable_extension "queen" to a migration, or run CREATE EXTENSION queen as a superuser'
    UPDATE = "Run ALTER EXTENSION queen UPDATE"
    # By SQLSTATE.
    ADVICE = {
      "42501" => "As the extension's owner, run SELECT queen.grant_producer('ROLE') to let a role enqueue, and " \
                 "SELECT queen.grant_consumer('ROLE') to let it work. To run scheduled jobs in tests, use grant_admin",
      "42809" => "Jobs need a work queue; Queen.push and Queen::Consumer need a log queue",
      "42883" => "#{UPDATE}, or CREATE EXTENSION queen",
      "3F000" => INSTALL
    }.freeze

    # What keeps a record from being read, without telling whether it exists.
    FAILURES = [ActiveRecord::ActiveRecordError, PG::Error, IOError, SystemCallError, SocketError,
                Timeout::Error].freeze

    # Stands in for a worker's session.
    Borrowed = Struct.new(:pool) do
      def value(*arguments) = Database.value(*arguments, pool:)
    end

    class << self
      # Returns the rows as hashes. exec_query bypasses the query cache, and prepares no statement.
      def query(sql, *values, pool: Pools.home)
        pool.with_connection { |connection| connection.exec_query(sql, "Queen", values).to_a }
      rescue ActiveRecord::StatementInvalid => e
        raise explain(e.cause) || e
      end

      def value(...)
        query(...).first&.values&.first
      end

      # For a statement that returns true or raises.
      def run(sql, pool)
        pool.with_connection { |connection| connection.execute(sql, "Queen").clear }
        true
      rescue ActiveRecord::StatementInvalid => e
        raise explain(e.cause) || e
      end

      def transaction(pool, &block)
        pool.with_connection { |connection| connection.transaction(requires_new: true, &block) }
      end

      # Returns a SetupError for an error of the server that only an operator can fix, and otherwise nil.
      def explain(error)
        sqlstate(error)&.then { |state| advise(state, error.result.error_field(PG::PG_DIAG_MESSAGE_PRIMARY)) }
      end

      def advise(sqlstate, message)
        return Error.new(message) if sqlstate == "42809" && message.match?(/(\A| )step /)

        SetupError.new("#{message}. #{ADVICE[sqlstate]}") if ADVICE.key?(sqlstate)
      end

      def sqlstate(error)
        error.try(:result)&.error_field(PG::PG_DIAG_SQLSTATE)
      end

      # The failure of a database or its connection that has caused the error, or nil.
      def failure_behind(error)
        failure = chain(error).find { |each| FAILURES.any? { each.is_a?(_1) } }
        failure unless failure.is_a?(ActiveRecord::RecordNotFound)
      end

      # Whether the session lacks a prepared statement, or has another of that name.
      def statement_mixed_up?(error)
        chain(error).grep(PG::Error).any? do |each|
          state = sqlstate(each)
          %w[26000 42P05].include?(state) || (state == "08P01" && each.message.include?("prepared statement"))
        end
      end

      # The error and its causes.
      def chain(error) = Enumerator.produce(error) { _1&.cause }.take(10).compact
    end
  end
end
