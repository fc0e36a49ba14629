# frozen_string_literal: true

module Queen
  class Worker
    # The job classes, queues and options that the loaded application has.
    class Inventory
      attr_reader :job_classes, :queues

      def initialize(recurring)
        all = [ActiveJob::Base, *ActiveJob::Base.descendants]
        @job_classes = all.select { |job| job.queue_adapter.is_a?(ActiveJob::QueueAdapters::QueenAdapter) }
        @prefixes = all.map { |job| job.queue_name_from_part("") }.uniq
        @logs = Consumer.descendants.filter_map(&:queue)
        @queues = default_queues | job_classes.map(&:queue_name).grep(String) | recurring.queues
      end

      # What queue_as can make of a name.
      def prefixed(name)
        @prefixes.map { |prefix| "#{prefix}#{name}" } - [name]
      end

      def uses?(queue)
        queues.include?(queue) || @logs.include?(queue)
      end

      # A work queue's options may stand under its full name, or under that of queue_as.
      def options_for(queue, group = nil)
        all = Queen.config.queue_options.to_h.transform_keys(&:to_s)
        short = all.keys.find { |name| !uses?(name) && prefixed(name).include?(queue) } unless group
        found = all.slice(short, queue).values
        found.map { |options| options.to_h.stringify_keys }.reduce(:merge)
      end

      private

      def default_queues
        mailers = defined?(ActionMailer::Base) ? [ActionMailer::Base, *ActionMailer::Base.descendants] : []
        [nil, *mailers.map(&:deliver_later_queue_name)].map { |name| ActiveJob::Base.queue_name_from_part(name) }
      end
    end
  end
end
