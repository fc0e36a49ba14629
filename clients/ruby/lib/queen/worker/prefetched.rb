# frozen_string_literal: true

module Queen
  class Worker
    # The leases that wait for a slot, in the order of their delivery. Each lease passes through here, if only for a
    # moment. A bundle is the leases that share a slot: one, or the partitions of a batch.
    class Prefetched
      delegate :empty?, to: :@bundles

      def initialize(settings, sources, slots)
        @most = settings.batch_size - settings.concurrency
        @sources = sources
        @slots = slots
        @bundles = Set.new.compare_by_identity
        @alone = false
      end

      # What a call may take: deliveries for so many slots, and so many messages ahead.
      def spare_slots = [@slots.free - @bundles.size, 0].max
      def room = [@most - @bundles.sum { |bundle| bundle.sum { _1.deliveries.size } }, 0].max

      # Whether leases wait for a delivery that runs alone.
      def held_back? = @alone && !empty?

      # Follows a result. A lease that is delivered again shows that the earlier one is lost.
      def update(taken, alone:)
        @alone = alone
        @bundles.delete_if { |bundle| bundle.delete_if(&:gone?).empty? }
        taken.each { |lease| @slots.rival(lease)&.lost }
        taken.group_by { |lease| batch_source(lease) }.each do |source, leases|
          @bundles.merge(source ? split(leases, @sources.batches[source]) : leases.map { |lease| [lease] })
        end
      end

      # The bundles for the free slots. One waits while an earlier delivery of its job or partition is running.
      def next_in_line
        count = @alone ? 0 : @slots.free
        @bundles.each_with_object([]) do |bundle, found|
          break found if found.size >= count

          found << bundle if bundle.none? { |lease| @slots.rival(lease) }
        end
      end

      def remove(bundle)
        @bundles.delete(bundle)
        bundle
      end

      # Parks the leases that another job's crash must not cost an attempt.
      def review
        return park if @alone

        @bundles.each { |bundle| bundle.each(&:park) if bundle.all?(&:ready?) && bundle.any?(&:at_risk?) }
      end

      def park
        @bundles.each { |bundle| bundle.each(&:park) }
      end

      # Returns whether there were any.
      def give_back
        return false if empty?

        @bundles.each { |bundle| bundle.each(&:requeue) }.clear
        true
      end

      private

      # Nil if the lease needs a slot for itself, as does a partition that must wait for an earlier handler.
      def batch_source(lease)
        lease.source if lease.log? && @sources.batches.key?(lease.source) && !@slots.rival(lease)
      end

      # Into as many bundles as the server has counted slots.
      def split(leases, limits)
        messages = leases.sum { |lease| lease.deliveries.size }
        count = [leases.size.fdiv(limits.partitions), messages.fdiv(limits.messages)].max.ceil
        leases.in_groups(count, false)
      end
    end
  end
end
