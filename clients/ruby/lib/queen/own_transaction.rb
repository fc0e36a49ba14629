# frozen_string_literal: true

module Queen
  # A transaction that queen opens around the application's code: a step's, or that of queen_exactly_once.
  #
  # The code may commit data through another pool meanwhile, and a retry would find that work done. So the sends that
  # have waited for such a commit must outlast this transaction. With a separate broker, all sends must.
  class OwnTransaction
    # The result matches a new connection's only if this transaction has no writes, and the default role and tenant.
    STATE = "SELECT pg_current_xact_id_if_assigned()::text, current_user, " \
            "nullif(current_setting('queen.tenant', true), '')"

    @spare_pools = Concurrent::Map.new

    class << self
      def run(pool, apart: false, &block) = new(pool, apart).run(&block)
      def current = Thread.current[:queen_transaction]

      # The pool for a send that could join this pool's transaction.
      def for_send(pool) = current&.pool.equal?(pool) ? current.pool_for_send : pool

      # Writes a send that has waited for a commit, where the pool's transaction is the only one left, if any.
      def deliver(pool, write)
        own = current
        own&.pool.equal?(pool) && pool.active_connection?&.transaction_open? ? own.deliver(write) : write.call(pool)
      end

      # Each thread of a worker may hold a connection of the pool itself.
      def spare(pool)
        @spare_pools.compute_if_absent(pool.db_config) do
          settings = pool.db_config.configuration_hash
          ActiveRecord::ConnectionAdapters::ConnectionHandler.new.establish_connection(settings)
        end
      end
    end

    attr_reader :pool

    def initialize(pool, apart)
      @pool = pool
      @apart = apart
      @outer = self.class.current
      @joined = []
    end

    def run
      Database.transaction(pool) do
        @state = pool.active_connection?.current_transaction.state
        Thread.current[:queen_transaction] = self
        yield
      end
    ensure
      Thread.current[:queen_transaction] = @outer
      @state&.committed? ? @outer&.joined&.concat(@joined) : @joined.each { send_again(_1) }
    end

    def pool_for_send
      return self.class.spare(pool) if @apart && untouched?

      # A push writes nothing before the commit, and a later one must not overtake it.
      @sent = true
      pool
    end

    # On another connection, the send survives even a kill. But it may need this transaction's writes, or wait for
    # their locks for ever. Then it joins, and is repeated after a rollback.
    def deliver(write)
      return write.call(self.class.spare(pool)) if untouched?

      @joined << write
      write.call(pool)
    end

    protected

    attr_reader :joined

    private

    def untouched?
      return false if @sent || @joined.any? || pool.active_connection?.open_transactions > 1

      Database.query(STATE, pool:) == Database.query(STATE, pool: self.class.spare(pool))
    rescue ActiveRecord::ActiveRecordError, PG::Error
      false
    end

    # The error that has caused the rollback is on its way.
    def send_again(write)
      self.class.deliver(pool, write)
    rescue StandardError => e
      Notice.write(:error, "a transaction has committed, but its job or message could not be sent: #{e.message}")
      Notice.report(e)
    end
  end
end
