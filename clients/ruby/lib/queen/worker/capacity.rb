# frozen_string_literal: true

module Queen
  class Worker
    # How many leases the worker may take, and when each of them may start. The leases of a bundle count as one,
    # so they are judged by one reading of the clock.
    class Capacity
      include Clock

      # Seconds for which a delivery that cannot run here is put off.
      REQUEUE_DELAY = 5

      def initialize(settings, sources, leases, slots)
        @concurrency = settings.concurrency
        @batch_size = settings.batch_size
        @sources = sources
        @leases = leases
        @slots = slots
      end

      # A batch is refilled only when all of it has begun.
      def room
        held = @leases.unfinished.uniq(&:bundle)
        return 0 if held.size > @concurrency || held.any? { |lease| alone?(lease) }

        (@met_last_attempt ? @concurrency : @batch_size) - held.size
      end

      # Starts, parks or gives back what was just taken. A last attempt never waits for a slot, where the crash of
      # another job would make a dead letter of it.
      def admit(taken)
        return if taken.empty?

        others = @leases.unfinished.index_by(&:subject)
        @leases.add(taken)
        bundle(taken, others)
        @met_last_attempt = taken.any?(&:last_attempt?)
        return taken.each(&:requeue) if @met_last_attempt && bundles(taken + others.values).size > @concurrency

        time = now
        @slots.add(taken.select { |lease| admit_one(lease, others, time) })
      end

      # Parks what has waited for a slot until its first heartbeat, and lets parked leases start when their turn comes.
      def review
        time = now
        parked, active = @leases.unfinished.partition(&:parked?).map { |leases| bundles(leases) }
        active.drop(@concurrency).flatten.each do |lease|
          lease.move(from: :queued, to: :parked) if heartbeat_near?(lease, time)
        end
        parked.each { |leases| unpark(leases, active) if active.size < @concurrency }
      end

      private

      def bundles(leases) = leases.group_by(&:bundle).values

      # A partition that must wait for another handler stays by itself.
      def bundle(taken, others)
        free = taken.select { |lease| lease.log? && !lease.time_alone && !same_work?(lease, others[lease.subject]) }
        free.group_by(&:source).each do |source, leases|
          leases.each_slice(@sources.batches[source]&.partitions || 1) do |some|
            some.each { |lease| lease.bundle = some.first }
          end
        end
      end

      # Returns whether the lease may start at once.
      def admit_one(lease, others, time)
        earlier = others[lease.subject]
        earlier&.lost
        error = obstacle(lease, others)
        # After a slow take, too, a heartbeat must first show that the lease still holds.
        return true unless error || lease.time_alone || lease.renew_at <= time || same_work?(lease, earlier)

        error ? lease.requeue(delay: REQUEUE_DELAY, error:) : lease.move(from: :parked, to: :parked)
        false
      end

      def unpark(leases, active)
        return if active.any? { |others| alone?(others.first) }

        others = active.flatten.group_by(&:subject)
        starting = leases.select { |lease| may_start?(lease, others) && lease.move(from: :parked, to: :confirming) }
        active << starting if starting.any?
      end

      def obstacle(lease, others)
        if @slots.abandoned?(lease.subject)
          "its previous attempt is still running"
        elsif lease.time_alone && others.each_value.any?(&:after_crash?)
          "it waits for a worker on which it can run alone"
        end
      end

      def may_start?(lease, active)
        return false if active[lease.subject]&.any? { |other| same_work?(lease, other) }

        if (error = obstacle(lease, {}))
          lease.requeue(delay: REQUEUE_DELAY, error:)
          return false
        end
        lease.time_alone.nil? || active.empty? || now >= lease.taken_at + lease.time_alone
      end

      # A consumer that has completed its lease itself has let the partition go on.
      def same_work?(lease, other)
        lease.subject == other&.subject && !(other.log? && other.completing?)
      end

      def alone?(lease)
        lease.time_alone && (lease.started_at.nil? || now < lease.started_at + lease.time_alone)
      end

      def heartbeat_near?(lease, time)
        lease.renew_at <= time + (lease.heartbeat_interval / 2)
      end
    end
  end
end
