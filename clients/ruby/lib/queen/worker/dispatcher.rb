# frozen_string_literal: true

module Queen
  class Worker
    # Takes messages for the pool, keeps their leases, and records their outcomes. One thread runs all but #stop.
    class Dispatcher
      include Clock

      # Seconds for which nothing is taken beside a message's last attempt. If one message kills the process, all that
      # ran beside it reach their last attempts together, and would otherwise die with it.
      SOLITUDE = 2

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
        @held = []
        @finished = []
        # What may have work, in the order of its turns: :jobs stands for all work queues.
        @ready = [:jobs, *sources.logs]
      end

      # The block is called when the worker should stop, with the error if there is one.
      def start(&ended)
        @ended = ended
        @thread = Thread.new do
          Thread.current.name = "queen-dispatcher"
          step until @stopping && @held.empty? && @finished.empty?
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
        return unless @backoff.over? || leases_due?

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
        when :finished then @finished << @held.delete(detail)
        when :ready then woken(detail)
        when :stop then stop_taking
        end
      end

      def woken(pairs)
        @waiting = false
        @ready |= pairs.map { |pair| @sources.logs.find { |log| pair == [log.queue, log.group] } || :jobs }
      end

      def stop_taking
        @stopping = true
        @backoff.reset
      end

      def failed(error)
        @backoff.failed
        @renew_after = now + Backoff::FIRST
        setup_error = Database.explain(error)
        return Log.warn("a call to the database failed, and will be repeated: #{error.message}") unless setup_error

        @ended.call(setup_error)
      end

      def time_to_sleep
        times = [renew_at]
        times << @backoff.resume_at if @finished.any? || wants_more?
        times << @alone_until if alone?
        times.compact.min&.then { |time| until_time(time) }
      end

      # Heartbeats do not wait for the backoff, which may be longer than a lease.
      def renew_at
        time = @held.map(&:renew_at).min
        [time, @renew_after].compact.max if time&.finite?
      end

      def leases_due?
        renew_at&.then { |time| time <= now }
      end

      # Leases that are nearly due go along, so that heartbeats come in batches.
      def renew
        return unless leases_due?

        @calls.renew(@held.select { |lease| lease.renew_at <= now + [lease.duration / 12, 1].min })
      end

      # Completions wait for the next dequeue, if there is to be one. A lease whose recording fails goes to the back.
      def record
        (@finished - completed).each do |lease|
          @finished.push(@finished.delete(lease))
          @recorder.record(lease)
          @finished.pop
          renew
        end
        return if completed.empty? || (room.positive? && @ready.first == :jobs)

        completing { |jobs| @calls.acknowledge(jobs) }
      end

      def completed
        @finished.select { |lease| !lease.log? && lease.outcome.kind == :complete && lease.outcome.delivery.successors.empty? }
      end

      def completing
        jobs = completed
        late = yield jobs
        @finished -= jobs
        late.each { |lease| @recorder.late(lease) }
      end

      def take
        return unless @ready.any? && room.positive?

        source = @ready.rotate!.last
        leases = source == :jobs ? dequeue : @calls.pop(source, room, free_threads.clamp(1..))
        @ready.pop if leases.empty?
        hold(leases) if leases.any?
      end

      def dequeue
        leases = []
        return leases if @sources.queues.empty?

        completing do |jobs|
          leases, late = @calls.dequeue(@sources.queues, room, jobs, in_order: @settings.in_order, prefetch: prefetch?)
          late
        end
        leases
      end

      # A last attempt never waits for a thread, since the death of the process would use it up.
      def hold(leases)
        last = leases.select(&:last_attempt?)
        @careful = last.any?
        return give_back(leases) if @careful && leases.size > free_threads

        @alone_until = now + SOLITUDE if last.any? { |lease| lease.deliveries.first.attempt > 1 }
        @held.concat(leases)
        leases.each { |lease| @pool << lease }
      end

      def give_back(leases)
        leases.each { |lease| lease.outcome = Outcome.new(:give_back, lease.deliveries.first) }
        @finished.concat(leases)
      end

      # How many messages to take now. A batch is refilled only when all of it has begun.
      def room
        return 0 if @stopping || alone? || free_threads.negative?
        return free_threads if @careful || @held.any?(&:last_attempt?)

        @settings.batch_size - @held.size
      end

      def free_threads
        @settings.concurrency - @held.size
      end

      def prefetch?
        @settings.batch_size > @settings.concurrency
      end

      def alone?
        @alone_until && now < @alone_until && @held.any?(&:last_attempt?)
      end

      def wants_more?
        room.positive? && (@ready.any? || !@waiting)
      end

      def ask_waiter
        return unless room.positive?
        return look_once if @settings.until_empty && @ready.empty? && @held.empty? && @finished.empty?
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
