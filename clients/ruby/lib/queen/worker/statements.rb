# frozen_string_literal: true

module Queen
  class Worker
    # A statement goes on in the server when its thread is interrupted, and keeps its locks. Its connection may be left
    # half configured, or in a transaction that Rails does not know of, where the next job's writes would never commit.
    module Statements
      TIME_TO_CANCEL = 1

      # Discards the first connection that an interrupted thread returns to each pool.
      module Checkin
        def checkin(adapter)
          suspect = Thread.current.thread_variable_get(:queen_cleaned_pools)&.add?(self)
          # In a transactional test, all threads share one connection.
          suspect && !adapter.equal?(@pinned_connection) ? Statements.discard(adapter) : super
        end
      end

      class << self
        # Cancels the runner's statements, once the block has interrupted its thread.
        def cancel_after(runner)
          owners = [runner.thread, runner.fiber]
          adapters = Pools.all.flat_map { |pool| pool.connections.to_a }.select { owners.include?(_1.owner) }
          connections = adapters.flat_map { |adapter| connections_of(adapter) }.select { busy?(_1) }
          distrust(runner.thread)
          yield
          connections.each { |connection| cancel(connection) }
        end

        # Rails lets a thread keep a connection whose transaction is open, and with it its locks, until it is reaped.
        def discard_held_connections
          distrust(Thread.current)
          Pools.all.each(&:release_connection)
        end

        # Rails would wait for the server before it closes a connection.
        def discard(adapter)
          connections_of(adapter).reject(&:finished?).each do |connection|
            cancel(connection)
            connection.close
          end
          adapter.throw_away!
        rescue *Session::ERRORS
          nil # The pool could not connect for a thread that waits.
        end

        # Whether this thread has a connection of any pool.
        def connection_held?
          Pools.all.any?(&:active_connection?)
        end

        private

        def distrust(thread)
          ActiveRecord::ConnectionAdapters::ConnectionPool.prepend(Checkin)
          thread.thread_variable_set(:queen_cleaned_pools, Set.new)
        end

        # An adapter's raw_connection would wait for the statement.
        def connections_of(adapter) = adapter.instance_values.values.grep(PG::Connection).uniq

        def cancel(connection)
          Timeout.timeout(TIME_TO_CANCEL) { connection.cancel if busy?(connection) }
        rescue *Session::ERRORS
          nil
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
