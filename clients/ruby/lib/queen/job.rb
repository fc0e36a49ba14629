# frozen_string_literal: true

module Queen
  # What queen adds to every Active Job class.
  module Job
    extend ActiveSupport::Concern

    OPTIONS = %i[key dedup_key on_duplicate ttl max_attempts headers time_limit].freeze

    included do
      class_attribute :queen_defaults, instance_accessor: false, default: {}.freeze
      before_perform { @queen&.limit_time(queen_time_limit) }
    end

    class_methods do
      # Options for every job of this class. A lambda gets the job's arguments.
      def queen_options(**options)
        Codec.time_limit(options[:time_limit]) unless options[:time_limit].is_a?(Proc)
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

    # Active Job does not tell the adapter why it retries.
    def retry_job(options = {})
      @queen_last_error = options[:error] || @queen_rescued
      super
    end

    def queen_error # :nodoc:
      @queen_last_error if @queen_last_error.is_a?(Exception)
    end

    # Whether a retry asks for options that only a new job can get.
    def queen_redefined? # :nodoc:
      queen_overrides.slice(:key, :dedup_key, :on_duplicate, :max_attempts).any?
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

      self.class.queen_defaults.except(:time_limit).merge(queen_overrides).transform_values { queen_value(_1) }
    end

    private

    def queen_value(option)
      return option unless option.is_a?(Proc)

      deserialize_arguments_if_needed
      instance_exec(*arguments, &option)
    end

    # The limit of the class is not stored, so that a deployment changes it for the jobs that are waiting.
    def queen_time_limit
      Codec.time_limit(@queen_options&.dig(:time_limit) || queen_value(self.class.queen_defaults[:time_limit]))
    end

    def queen_overrides
      @queen_overrides ||= {}
    end

    def queen_inherited_options
      headers = @queen.headers.reject { |name, _| name.start_with?("queen_") }
      headers["last_error"] = Outcome.summary(queen_error) if queen_error
      { key: @queen.key, max_attempts: @queen.headers["queen_max_attempts"].to_s[/\A[1-9]\d{0,4}\z/], headers: }
        .merge(@queen_options || {})
    end

    # A job that has only asked for another run is not being discarded.
    def run_after_discard_procs(exception)
      super unless [Retry, Postpone, Interrupt].any? { |kind| exception.is_a?(kind) }
    end
  end
end
