# frozen_string_literal: true

require "did_you_mean/levenshtein"

module Queen
  class Worker
    # Finds the slips with which a worker would start as usual, and then not do what the application expects.
    class Checkup
      HANDLERS = %i[consume consume_batch].freeze

      def initialize(settings, sources)
        @settings = settings
        @sources = sources
        @inventory = sources.inventory
        @job_classes = @inventory.job_classes
      end

      def warnings
        [adapter, pool, order, *queue_names, *queue_options, *priorities, *consumers, other_schedule,
         *other_limits].compact
      end

      private

      def adapter
        return if @job_classes.any? || (@sources.list.all?(&:last) && !@sources.open?)

        "no job class uses queen, since the adapter is #{ActiveJob::Base.queue_adapter_name}: look for " \
          "config.active_job.queue_adapter in config/environments/#{Rails.env}.rb"
      end

      def pool
        size = Pools.home.size
        return unless size && size < @settings.concurrency

        "Active Record's pool has only #{size} connections: raise it in config/database.yml"
      end

      def order
        "--in-order needs the names of the queues, in their order" if @settings.in_order && @sources.asked.empty?
      end

      def queue_names
        @sources.asked.reject { |name| used?(name) }.filter_map do |name|
          advice = advice_on(name)
          "no job class or consumer names the queue #{name.inspect}: #{advice}" if advice
        end
      end

      def used?(name)
        @inventory.uses?(name) || @inventory.queues.grep(Sources.pattern(name)).any?
      end

      def advice_on(name)
        full = @inventory.prefixed(name).find { used?(_1) } || ActiveJob::Base.queue_name_from_part(name)
        if name.match?(/[,;]|:\d+\z/)
          "separate queues by spaces, and give them no weights"
        elsif !name.start_with?("*", full.delete_suffix(name))
          "with its queue_name_prefix, it is #{full.inspect}"
        elsif name.exclude?("*") && !@inventory.options_for(name) && (meant = similar([name]))
          "did you mean #{meant.inspect}? If not, add it to config.queen.queue_options"
        end
      end

      # set(queue:) and blocks name queues that no class shows, so an unknown name is suspect only as a misspelling.
      def similar(names)
        (@inventory.queues | @sources.list.map(&:first)).find do |queue|
          names.any? { DidYouMean::Levenshtein.distance(_1.delete("0-9"), queue.delete("0-9")).between?(1, 2) }
        end
      end

      # A worker that was given names cannot know what others serve, beyond the application's queues.
      def queue_options
        served = @sources.list.map(&:first)
        Queen.config.queue_options.to_h.filter_map do |name, options|
          names = [name.to_s, *@inventory.prefixed(name.to_s)]
          next if options.blank? || names.any? { |queue| @inventory.uses?(queue) || served.include?(queue) }

          meant = similar(names)
          "config.queen.queue_options has #{name.to_s.inspect}: did you mean #{meant.inspect}?" if meant
        end
      end

      def priorities
        ranked = @job_classes.select { |job| job.priority.is_a?(Numeric) }
        ranked.group_by { |job| [job.queen_queue, NewJob.priority_of(job.priority)] }.filter_map do |(_, level), jobs|
          numbers = jobs.map(&:priority).uniq.sort
          next unless numbers.many? && Queen.config.medium_priorities == Configuration::DEFAULTS[:medium_priorities]

          "the priorities #{numbers.to_sentence} all count as #{level}: set config.queen.medium_priorities"
        end
      end

      def consumers
        unbound = Consumer.descendants.reject(&:queue)
        idle = unbound.select { _1.subclasses.none? && _1.instance_methods(false).intersect?(HANDLERS) }
        idle.map { |consumer| "#{consumer} gets no messages: name its queue with consumes" }
      end

      # Rails generates such a file, and another adapter may still be running its own classes from it.
      def other_schedule
        return if Queen.config.recurring

        classes = @job_classes.map(&:name)
        file = %w[config/recurring.yml config/schedule.yml].find do |name|
          path = Rails.root.join(name)
          path.file? && path.read.scrub.scan(/^[^#\n]*class: *["']?([\w:]+)/).flatten.intersect?(classes)
        end
        "queen does not read #{file}: set config.queen.recurring" if file
      end

      def other_limits
        @job_classes.select { _1.try(:concurrency_key) || _1.try(:good_job_concurrency_config).present? }.map do |job|
          "the concurrency limit of #{job} is another adapter's: use queen_options key: and max_in_flight_per_key"
        end
      end
    end
  end
end
