# frozen_string_literal: true

module Queen
  class Worker
    # Takes messages for the pool, keeps their leases, and records their outcomes. One thread runs all but #stop.
    class Dispatcher
      include Clock

      # Each postponed partition keeps its lease, with its messages and heartbeats. Further ones are retried instead.
      class_attribute :most_postponed, default: 1000

      attr_reader :session

      def initialize(settings, sources, mailbox, waiter, pool)
        @settings = settings
        @sources = sources
        @mailbox = mailbox
        @waiter = waiter
        @pool = pool
        @session = Session.new
        @calls = Calls.new(@session)
        @recorder = Recorder.new(@session)
        @backoff = Backoff.new
        @capacity = Capacity.new(settings.concurrency, settings.batch_size)
        @finished = []
        # What may have work, in the order of its turns: :jobs stands for all work queues.
        @ready = [:jobs, *sources.logs]
      end

      # The block is called when the worker should stop, with the error if there is one.
      def start(&ended)
        @ended = ended
        @thread = Thread.new do
          Thread.current.name = "queen-dispatcher"
          step until @stopping && idle?
        rescue StandardError => e
          ended.call(e)
        end
      end

      def stop
        @mailbox.post(:stop)
      end

      def join(timeout)
        @thread.join(timeout)
      end

      def kill
        @thread&.kill&.join(1)
        @session.close
      end

      private

      def step
        @mailbox.collect(time_to_sleep).each { |event, detail| handle(event, detail) }
        renew
        return unless @backoff.over?

        record
        take
        ask_waiter
        @backoff.reset
      rescue *Session::ERRORS => e
        failed(e)
      end

      def handle(event, detail)
        case event
        when :finished then finished(detail)
        when :ready then woken(detail)
        when :stop then stop_taking
        end
      end

      def finished(lease)
        @finished << @capacity.leases.delete(lease)
        return if @stopping || !lease.postponed?

        outcome = lease.outcome
        return lease.record_after(outcome.delay || 0) if @finished.count(&:postponed?) <= most_postponed

        lease.outcome = Outcome.new(:retry, outcome.delivery, outcome.error)
      end

      def woken(pairs)
        @waiting = false
        @ready |= pairs.map { |pair| @sources.logs.find { |log| pair == [log.queue, log.group] } || :jobs }
      end

      def stop_taking
        @stopping = true
        @finished.select(&:postponed?).each { |lease| lease.record_after(0) }
        @backoff.reset
      end

      def failed(error)
        @backoff.failed
        @renew_after = now + [*@capacity.leases.map { |lease| lease.duration / 10 }, 1].min
        setup_error = Database.explain(error)
        return Log.warn("a call to the database failed, and will be repeated: #{error.message}") unless setup_error

        @ended.call(setup_error)
      end

      def time_to_sleep
        work_at = wants_more? ? 0 : @finished.map(&:record_at).min
        times = [renew_at, @capacity.alone_until, work_at && [work_at, @backoff.resume_at].max]
        times.compact.min&.then { |time| until_time(time) }
      end

      def kept
        @capacity.leases + @finished.select(&:postponed?)
      end

      # Heartbeats do not wait for the backoff, which may be longer than a lease.
      def renew_at
        time = kept.map(&:renew_at).min
        [time, @renew_after].compact.max if time&.finite?
      end

      # Leases that are nearly due go along, so that heartbeats come in batches.
      def renew
        return unless renew_at&.then { |time| time <= now }

        @calls.renew(kept.select { |lease| lease.renew_at <= now + [lease.duration / 12, 1].min })
      end

      # Completions wait for the next dequeue, if there is to be one.
      def record
        (@finished - completed).select { |lease| lease.record_at <= now }.each do |lease|
          @recorder.record(lease) ? @finished.delete(lease) : lease.defer
          renew
        end
        return if completed.empty? || (room.positive? && @ready.first == :jobs)

        completing { |jobs| @calls.acknowledge(jobs) }
      end

      def completed
        @finished.select(&:plain_completion?)
      end

      # If one of the jobs is locked, each is recorded by itself.
      def completing
        jobs = completed
        yield(jobs).each { |lease| @recorder.late(lease) }
        @finished -= jobs
      rescue PG::LockNotAvailable
        jobs.each(&:defer)
        raise
      end

      def take
        return unless @ready.any? && room.positive?

        source = @ready.rotate!.last
        leases = source == :jobs ? dequeue : @calls.pop(source, room, @capacity.free_threads.clamp(1..))
        @ready.pop if leases.empty?
        hold(leases) if leases.any?
      end

      def dequeue
        leases = []
        return leases if @sources.queues.empty?

        completing do |jobs|
          leases, late = @calls.dequeue(@sources.queues, room, jobs,
                                        in_order: @settings.in_order, prefetch: @capacity.prefetch?)
          late
        end
        leases
      end

      def hold(leases)
        return leases.each { |lease| @pool << lease } if @capacity.hold(leases)

        @finished.concat(leases.each(&:give_back))
      end

      def room
        @stopping ? 0 : @capacity.room
      end

      def idle?
        @capacity.leases.empty? && @finished.empty?
      end

      def only_postponed?
        @capacity.leases.empty? && @finished.all?(&:postponed?)
      end

      def wants_more?
        room.positive? && (@ready.any? || !@waiting)
      end

      def ask_waiter
        return unless room.positive?
        return look_once if @settings.burst && @ready.empty? && only_postponed?
        return if @waiting || @ready.size > @sources.logs.size

        @waiting = true
        @waiter.request
      end

      # An empty dequeue does not prove that the queues are empty.
      def look_once
        @sources.discover(@session)
        ready = @sources.wait_list.first.any? ? @calls.wait(*@sources.wait_list, 0) : []
        return woken(ready) if ready.any?

        stop_taking
        @ended.call(nil)
      end
    end
  end
end
