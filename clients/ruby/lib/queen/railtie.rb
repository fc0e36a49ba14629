# frozen_string_literal: true

module Queen
  # Declares config.queen, and joins Active Job.
  class Railtie < Rails::Railtie
    # From Rails 7.2 on, Active Job's assertions fail unless the test environment has the test adapter.
    module TestAdapterByDefault
      def queue_adapter_for_test
        super || (ActiveJob::QueueAdapters::TestAdapter.new if ActiveJob::Base.queue_adapter_name == "queen")
      end
    end

    # Rails 7.1 to 8.0 write the extension's schemas into schema.rb. CREATE EXTENSION fails if queen_internal or
    # queen_roles is there before it, and loading the file again would fail on queen. Rails 8.1 leaves them out, but
    # names the extension with its schema, which then does not exist.
    module LeaveSchemasToExtension
      def create_schema(name, **)
        return if %w[queen_internal queen_roles].include?(name.to_s)

        super unless name.to_s == "queen" && schema_exists?("queen")
      end

      def enable_extension(name, **options)
        super(name.to_s == "queen.queen" ? "queen" : name, **options)
      end
    end

    # Rails can wait for the commit before it enqueues, and load_defaults may turn that on. A crash would then lose the
    # job. So the application's setting is only for other adapters, while a class can still ask for that wait.
    module JoinTransaction
      def enqueue_after_transaction_commit
        own = super
        return own unless own && queue_adapter.is_a?(ActiveJob::QueueAdapters::QueenAdapter)
        return own if Configuration.choice(:other_transactions) == "ignore"

        own == ActiveJob::Base.method(__method__).super_method.call ? false : own
      end
    end

    config.queen = ActiveSupport::OrderedOptions.new.merge!(Configuration::DEFAULTS.deep_dup)
    config.after_initialize { Configuration.check }

    ActiveSupport.on_load(:active_job) do
      include Queen::Job
      singleton_class.prepend(JoinTransaction) if respond_to?(:enqueue_after_transaction_commit)
      ActiveJob::Arguments.singleton_class.prepend(Decimals::Arguments)
      ActiveJob::Continuable.prepend(JobFailures::Resumption) if defined?(ActiveJob::Continuable)
    end
    ActiveSupport.on_load(:active_record_postgresqladapter) { prepend LeaveSchemasToExtension }
    ActiveSupport.on_load(:active_support_test_case) { ActiveJob::TestHelper.prepend(TestAdapterByDefault) }

    # Once retry_on has given up, queen must not begin retries of its own.
    ActiveSupport::Notifications.subscribe("retry_stopped.active_job") do |*, payload|
      payload[:job].queen.retries_exhausted = true
    end
  end
end
