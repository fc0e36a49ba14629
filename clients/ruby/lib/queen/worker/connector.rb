# frozen_string_literal: true

module Queen
  class Worker
    # Opens connections that are set up like the application's, but are no part of its pool.
    class Connector
      # Without them, a server that has vanished would be waited for for hours.
      DEFAULTS = { connect_timeout: 10, keepalives_idle: 10, keepalives_interval: 5, keepalives_count: 3,
                   tcp_user_timeout: 25_000 }.freeze
      OVERRIDES = { prepared_statements: false, encoding: "utf8" }.freeze

      def initialize
        @first_host = 0
        # The server never sees this setting, since application_name is set.
        @mark = { fallback_application_name: "queen-#{object_id}" }
      end

      # Before version 1.6, pg gives up at a silent host instead of trying the next one in the list.
      def connect(seconds)
        @tried = true
        hosts_left = host_count
        begin
          Timeout.timeout(seconds, nil, "timeout expired while connecting") { new_adapter.raw_connection }
        rescue Timeout::Error, PG::Error, ActiveRecord::ActiveRecordError => e
          raise unless e.message.include?("timeout expired")

          @first_host += 1
          (hosts_left -= 1).positive? ? retry : raise
        end
      end

      # Its connections, including one that Active Record is still setting up and gives no access to. This is slow.
      def connections
        return [] unless @tried

        ObjectSpace.each_object(PG::Connection).select { |each| !each.finished? && each.conninfo_hash >= @mark }
      end

      # As the application has given them.
      def given(names)
        names.index_with { |name| setting(name) }
      end

      private

      def config
        Pools.home.db_config
      end

      def new_adapter
        base = config
        settings = DEFAULTS.merge({ application_name: }, base.configuration_hash, failover, OVERRIDES, @mark)
        return ActiveRecord::Base.public_send(base.adapter_method, settings) unless base.respond_to?(:new_connection)

        ActiveRecord::DatabaseConfigurations::HashConfig.new(base.env_name, base.name, settings).new_connection
      end

      # A standby is of no use to a worker, and after a failover the old primary may come back as one.
      def failover
        return {} if host_count < 2

        host_lists.transform_values { |list| list.rotate(@first_host).join(",") }
                  .merge(target_session_attrs: setting(:target_session_attrs) || "read-write")
      end

      def host_count
        host_lists.values.map(&:size).max || 1
      end

      def host_lists
        %i[host hostaddr port].index_with { |name| setting(name).to_s.split(",", -1) }.select { |_, list| list.many? }
      end

      def setting(name)
        config.configuration_hash[name] || ENV.fetch("PG#{name.to_s.delete('_').upcase}", nil)
      end

      # The server keeps 63 bytes, which must include the process id.
      def application_name
        pid = ":#{Process.pid}"
        ENV["PGAPPNAME"].presence || "#{"queen-jobs #{Socket.gethostname}".byteslice(0, 63 - pid.size).scrub('')}#{pid}"
      end
    end
  end
end
