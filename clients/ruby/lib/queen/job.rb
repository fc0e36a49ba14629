# frozen_string_literal: true

module Queen
  # What queen adds to every Active Job class.
  module Job
    extend ActiveSupport::Concern
    include JobFailures

    OPTIONS = %i[key dedup_key dedup_scope dedup_window on_duplicate ttl max_attempts headers time_limit
                 keep_result].freeze
    ACTIVE_JOB_OPTIONS = %i[wait wait_until queue priority error].freeze

    included do
      class_attribute :queen_defaults, instance_accessor: false, default: {}.freeze
      around_perform { |_, perform| @queen ? queen_perform(&perform) : perform.call }
    end

    # What a job class can declare, and its signals.
    module ClassMethods
      # Options for every job of this class. A lambda gets the job's arguments.
      def queen_options(**options)
        Codec.time_limit(options[:time_limit]) unless options[:time_limit].is_a?(Proc)
        Dedup.scope(options[:dedup_scope])
        options.assert_valid_keys(OPTIONS, :dedup_name)
        options[:dedup_name] &&= Codec.name(options[:dedup_name])
        self.queen_defaults = queen_defaults.merge(options).freeze
      end

      # Commits the writes of perform with the job's completion, in a transaction of the model's pool.
      def queen_exactly_once(using: ActiveRecord::Base)
        around_perform do |_, perform|
          raise Fail, "a continuation cannot be one transaction: remove queen_exactly_once" if queen_continuation?

          @queen ? @queen.exactly_once(using, &perform) : using.transaction(requires_new: true, &perform)
        end
      end

      # Queen.signal_by_key, with this class's dedup_scope. +queue+ is the job's if that is not the class's, as +set+
      # takes it, or a list of queues to try.
      def signal_by_key(dedup_key, step, value = nil, queue: nil, **options)
        key = Dedup.apply(self, { dedup_key:, **queen_defaults.slice(:dedup_scope) })[:dedup_key]
        Queen.signal_by_key(queen_signal_queues(queue), key, step, value, **options)
      end

      # A queue that a block chooses is taken for the default one, which is itself a block.
      def queen_queue # :nodoc:
        queue_name.is_a?(String) ? queue_name : queue_name_from_part(nil)
      end

      private

      # A guess would miss a job that waits.
      def queen_signal_queues(given)
        return Array(given).map { queue_name_from_part(_1) } if given.present?
        return [queen_queue] if queue_name.is_a?(String)
        return [queen_queue] if queue_name.try(:source_location)&.first&.end_with?("/active_job/queue_name.rb")

        raise ArgumentError, "#{self} chooses a queue for each job, so signal_by_key needs queue:"
      end
    end

    attr_writer :queen_duplicate # :nodoc:

    # The delivery in progress.
    def queen
      @queen || queen_with_steps(Delivery.new({ "queue" => queue_name, "idempotency_key" => job_id }))
    end

    # Whether the job's dedup_key was taken when it was enqueued.
    def queen_duplicate?
      @queen_duplicate || false
    end

    def set(options = {})
      queen_set(options)
      super
    end

    # Before Rails 7.0, this does not call set.
    def enqueue(options = {})
      queen_set(options)
      super
    end

    # What +set+ does, which a job has only from Rails 7.0 on.
    def queen_configure(options) # :nodoc:
      return set(options) if ActiveJob::VERSION::MAJOR >= 7

      queen_set(options)
      time = options[:wait_until] || options[:wait]&.seconds&.from_now
      self.scheduled_at = time.to_f if time
      self.queue_name = self.class.queue_name_from_part(options[:queue]) if options[:queue]
      self.priority = options[:priority].to_i if options[:priority]
    end

    # Whether a retry asks for options that only a new job can get.
    def queen_redefined? # :nodoc:
      queue_name.to_s != @queen.queue || queen_overrides.slice(:key, :dedup_key, :on_duplicate, :max_attempts).any?
    end

    def deserialize(job_data)
      delivery = Delivery.current
      @queen = queen_with_steps(delivery) if delivery && delivery.message_id == job_data["provider_job_id"]
      @queen_data = job_data.except("provider_job_id")
      @queen_options = job_data["queen"]&.symbolize_keys&.slice(*OPTIONS)
      super
    end

    # The options in force. A retry has those of its first enqueue, since its arguments may not be readable.
    def queen_options(overrides = queen_overrides) # :nodoc:
      defaults = self.class.queen_defaults.slice(*OPTIONS)
      return defaults if defaults.empty? && overrides.empty? && !@queen

      given = (@queen ? defaults.slice(:dedup_scope) : defaults.except(:time_limit, :keep_result)).merge(overrides)
      options = Dedup.apply(self.class, given.transform_values { queen_value(_1) })
      return queen_inherited_options.merge(options) if @queen

      Notice.once "#{self.class}: on_duplicate needs a dedup_key" if given[:on_duplicate] && !given.key?(:dedup_key)
      options
    end

    private

    def queen_with_steps(delivery)
      delivery.tap { delivery.steps = Steps.new(delivery, self) }
    end

    # A cancellation ends here, before Active Job's log, its handlers and error trackers take it for a failure.
    def queen_perform
      queen_prepare
      yield
    rescue Cancelled
      @queen.steps.cancelled? ? @queen.steps.settle : raise
    rescue Retry, Postpone => e
      @queen.steps.before_retry(e)
      raise
    end

    def queen_prepare
      @queen.limit_time(queen_time_limit)
      @queen.keep_result = @queen_options.to_h.fetch(:keep_result) do
        queen_value(self.class.queen_defaults[:keep_result])
      end
    end

    # Other gems add options of their own, so an unknown one is no error.
    def queen_set(options)
      queen_overrides.merge!(options.slice(*OPTIONS).symbolize_keys)
      return if options.empty? || !queue_adapter.is_a?(ActiveJob::QueueAdapters.lookup(:queen))

      known = ACTIVE_JOB_OPTIONS + OPTIONS
      options.except(*known).each_key do |name|
        Notice.once "#{self.class}: queen ignores the option #{name.inspect}; it knows #{known.join(', ')}"
      end
      return unless options[:priority].is_a?(String) && !options[:priority].match?(/\d/)

      Notice.once "#{self.class}: set takes the priority #{options[:priority].inspect} for 0: pass a number"
    end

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
      headers = @queen.headers.reject { |name, _| name.start_with?("queen_") && name != NewJob::TYPE }
      headers["last_error"] = Outcome.summary(queen_error) if queen_error
      { key: @queen.key, max_attempts: @queen.headers["queen_max_attempts"].to_s[/\A[1-9]\d{0,4}\z/], headers: }
        .merge(@queen_options || {})
    end
  end
end
