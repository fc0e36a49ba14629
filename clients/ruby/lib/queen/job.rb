# frozen_string_literal: true

module Queen
  # What queen adds to every Active Job class.
  module Job
    extend ActiveSupport::Concern

    OPTIONS = %i[key dedup_key on_duplicate ttl max_attempts headers].freeze

    included do
      class_attribute :queen_defaults, instance_accessor: false, default: {}.freeze
    end

    class_methods do
      # Options for every job of this class. A lambda gets the job's arguments.
      def queen_options(**options)
        self.queen_defaults = queen_defaults.merge(options.assert_valid_keys(OPTIONS)).freeze
      end
    end

    attr_writer :queen_duplicate # :nodoc:

    # The delivery in progress.
    def queen
      @queen || Delivery.new({ "queue" => queue_name, "idempotency_key" => job_id })
    end

    # Whether the job's dedup_key was taken when it was enqueued.
    def queen_duplicate?
      @queen_duplicate || false
    end

    def set(options = {})
      queen_overrides.merge!(options.slice(*OPTIONS))
      super
    end

    # Before Rails 7.0, this does not call set.
    def enqueue(options = {})
      queen_overrides.merge!(options.slice(*OPTIONS))
      super
    end

    # A retry is a new job, and would not show why it waits.
    def retry_job(options = {})
      @queen_last_error = options[:error] || @queen_rescued
      super
    end

    def queen_failed? # :nodoc:
      @queen_last_error.is_a?(Exception)
    end

    def deserialize(job_data)
      delivery = Delivery.current
      @queen = delivery if delivery && delivery.message_id == job_data["provider_job_id"]
      @queen_options = job_data["queen"]&.symbolize_keys&.slice(*OPTIONS)
      super
    end

    # A handler of rescue_from may call retry_job without passing the error.
    def rescue_with_handler(exception)
      @queen_rescued = exception
      super unless exception.is_a?(Verdict) || exception.is_a?(Interrupt)
    ensure
      @queen_rescued = nil
    end

    # The options in force. A retry has those of its first enqueue, since its arguments may not be readable.
    def queen_options # :nodoc:
      return queen_inherited_options.merge(queen_overrides) if @queen

      self.class.queen_defaults.merge(queen_overrides).transform_values do |value|
        next value unless value.is_a?(Proc)

        deserialize_arguments_if_needed
        instance_exec(*arguments, &value)
      end
    end

    private

    def queen_overrides
      @queen_overrides ||= {}
    end

    def queen_inherited_options
      headers = @queen.headers.reject { |name, _| name.start_with?("queen_") }
      headers["last_error"] = Outcome.summary(@queen_last_error) if queen_failed?
      { key: @queen.key, max_attempts: @queen.headers["queen_max_attempts"].to_s[/\A[1-9]\d{0,4}\z/], headers: }
        .merge(@queen_options || {})
    end

    # A job that has only asked for another run is not being discarded.
    def run_after_discard_procs(exception)
      super unless [Retry, Postpone, Interrupt].any? { |kind| exception.is_a?(kind) }
    end
  end
end
