# frozen_string_literal: true

require "digest"

module Queen
  # Whether the job classes of a queue share their dedup keys.
  module Dedup
    @checked = ObjectSpace::WeakMap.new

    class << self
      def scope(given)
        Codec.choice(:dedup_scope, given, Configuration::CHOICES[:dedup_scope]) || Configuration.choice(:dedup_scope)
      end

      # Returns the options with the key as it is stored.
      def apply(job_class, options)
        stored = options.except(:dedup_scope)
        return stored unless scope(options[:dedup_scope]) == "class" && options[:dedup_key]

        key = "#{job_class.name}:#{Codec.name(options[:dedup_key])}"
        stored.merge(dedup_key: key.bytesize > 255 ? Digest::SHA256.hexdigest(key) : key)
      end

      # Warns in the process that drops a job, at the first duplicate of each class.
      def check(job_class)
        return if @checked.key?(job_class)

        @checked[job_class] = true
        overlaps(ActiveJob::Base.descendants).each { |text| Notice.once(text) }
      end

      # Describes the classes that can drop each other's jobs, although nobody has asked for that.
      def overlaps(job_classes)
        unscoped = job_classes.select { _1.queen_defaults[:dedup_key] && !scope(_1.queen_defaults[:dedup_scope]) }
        unscoped.group_by(&:queen_queue).values.select { |group| overlap?(group) }.map do |group|
          "#{group.map(&:to_s).uniq.sort.to_sentence} share their dedup keys, so a job of one is dropped as a " \
            "duplicate of another's: set config.queen.dedup_scope = :class, or :queue if that is meant"
        end
      end

      private

      def overlap?(job_classes)
        keys = job_classes.uniq(&:name).map { |job_class| job_class.queen_defaults[:dedup_key] }
        keys.many? && (keys.any?(Proc) || keys.map(&:to_s).uniq.size < keys.size)
      end
    end
  end
end
