# frozen_string_literal: true

module Queen
  # Active Record's connection pools, and the transactions that this thread has open in them.
  module Pools
    # Settings cannot tell whether two pools lead to the same queues, since a server has many addresses. This reads only
    # catalogs, because an error would abort the application's transaction.
    IDENTITY = <<~SQL
      SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database()) AS database,
        current_setting('queen.tenant', true) AS tenant,
        current_setting('default_transaction_read_only')::boolean OR pg_is_in_recovery() AS read_only,
        EXISTS (
          SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
          WHERE nspname = 'queen' AND proname = $1 AND has_schema_privilege(n.oid, 'USAGE')
            AND has_function_privilege(p.oid, 'EXECUTE')) AS allowed
    SQL
    # Other servers speak PostgreSQL's protocol without having all its functions.
    INSTALLED = "SELECT 1 FROM pg_namespace WHERE nspname = 'queen'"

    @relations = Concurrent::Map.new

    class << self
      # The writer's pool in the default shard, whichever role or shard the caller is connected to: a replica takes no
      # jobs, and no worker would look for them in another shard.
      def home(owner = connection_class)
        role = (ActiveRecord.respond_to?(:writing_role) ? ActiveRecord : ActiveRecord::Base).writing_role
        found = owner.default_connection_handler
                     .retrieve_connection_pool(owner.connection_specification_name, role:, shard: owner.default_shard)
        found or raise SetupError, "#{owner} has no connection for writing: check config/database.yml"
      end

      # Before Rails 7.1, each role may have a handler of its own.
      def all
        default = ActiveRecord::Base.default_connection_handler
        current = ActiveRecord::Base.connection_handler
        current.equal?(default) ? pools_of(default).uniq : pools_of(default) | pools_of(current)
      end

      # The connections on which the application has a transaction open.
      def in_transaction
        open = all.filter_map(&:active_connection?).select { |each| each.transaction_open? && !each.replica? }
        open.any? && transactional_test? ? open.select { |each| each.current_transaction.joinable? } : open
      end

      # The pool in which a call of this function commits with all those transactions, or nil. In a transactional test
      # nothing commits, so the jobs must all be on one connection to be seen.
      def joining(open, function)
        return home if open.empty?
        return if open.many?

        pool = open.first.pool
        pool if pool.equal?(home) || (!transactional_test? && relation(open.first, function) == :joinable)
      end

      # A connection is :read_only, or :foreign if it leads to another database than the home pool. Otherwise it is
      # :joinable, or :barred if it has another tenant or its role may not call the function.
      def relation(connection, function)
        return :joinable if connection.pool.equal?(home)

        key = [connection.pool.db_config, home.db_config, function]
        # A standby may be promoted.
        @relations[key] || examine(connection, function).tap { @relations[key] = _1 unless _1 == :read_only }
      end

      # Whether the jobs are in another database than most of the data.
      def separate_broker?
        data = home(ActiveRecord::Base)
        !data.equal?(home) && data.with_connection { relation(_1, "save_step") } == :foreign
      end

      # Rails wraps each pool in a transaction that is not joinable, and has no method that returns the outermost one.
      def transactional_test?
        home.with_connection { _1.transaction_manager.instance_variable_get(:@stack).first&.joinable? == false }
      end

      def names(connections)
        connections.map { |connection| connection.pool.db_config.name.inspect }.to_sentence
      end

      private

      # A name is slow to look up, and must be looked up each time since the code may reload.
      def connection_class
        name = Queen.config[:connection_class].to_s
        name == "ActiveRecord::Base" ? ActiveRecord::Base : name.constantize
      end

      def pools_of(handler) = (handler.try(:each_connection_pool) || handler.all_connection_pools).to_a

      def examine(connection, function)
        return :foreign unless connection.respond_to?(:postgresql_version)
        return :foreign if connection.exec_query(INSTALLED, "SCHEMA").empty?

        found = identity(connection, function)
        return :read_only if found["read_only"]

        own = home.with_connection { identity(_1, function) }
        return :foreign unless found["database"] == own["database"]

        found["allowed"] && found["tenant"] == own["tenant"] ? :joinable : :barred
      end

      def identity(connection, function)
        connection.exec_query(IDENTITY, "SCHEMA", [function]).first
      end
    end
  end
end
