# frozen_string_literal: true

module Queen
  class Worker
    # A statement goes on in the server when its thread is interrupted. It would keep its locks, and hold up the next
    # job that gets its connection.
    module Statements
      TIME_TO_CANCEL = 1

      class << self
        # Cancels the statements of those threads or fibers, once the block has interrupted them.
        def cancel_after(owners)
          connections = connections_of(owners).select { |connection| busy?(connection) }
          yield
          connections.each do |connection|
            Timeout.timeout(TIME_TO_CANCEL) { connection.cancel if busy?(connection) }
          rescue *Session::ERRORS
            nil
          end
        end

        # Whether this thread has a connection of any pool.
        def connection_held?
          Pools.all.any?(&:active_connection?)
        end

        private

        # An adapter's raw_connection would wait for the statement.
        def connections_of(owners)
          adapters = Pools.all.flat_map { |pool| pool.connections.to_a }.select { owners.include?(_1.owner) }
          adapters.flat_map { |adapter| adapter.instance_values.values.grep(PG::Connection) }
        end

        def busy?(connection)
          connection.transaction_status == PG::PQTRANS_ACTIVE
        rescue PG::Error
          false
        end
      end
    end
  end
end
