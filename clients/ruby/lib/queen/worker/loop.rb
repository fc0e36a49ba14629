# frozen_string_literal: true

module Queen
  class Worker
    # The loop of docs/reference/writing-a-worker.md. Each call states all that the worker holds, and returns its next
    # deliveries. It has a thread of its own, which runs none of the application's code.
    #
    # The lock guards its fields, the prefetched leases and the count of the slots.
    class Loop
      include Clock

      # Seconds for which a call may sleep, if the worker holds nothing and otherwise.
      IDLE_WAIT = 30
      BUSY_WAIT = 5
      # Seconds for which a free slot waits for others, so that they share a call. Even empty jobs take a third of a
      # millisecond each in Rails, and one after the other.
      MOMENT = 0.002
      # Seconds without a round after which the loop counts as stuck. That is more than the deadlines of a round allow.
      STUCK_AFTER = 300

      attr_reader :slots

      def initialize(settings, sources, server, waker)
        @burst = settings.burst
        @server = server
        @waker = waker
        @slots = Slots.new(settings, sources, self)
        @prefetched = Prefetched.new(settings, sources, slots)
        @answers = Answers.new
        @held = Set.new.compare_by_identity
        @take = @seen = @due_at = 0
        @more = @calling = @freed = @stopping = @leaving = false
        @lock = Monitor.new
        @due = @lock.new_cond
      end

      # The block is called when the worker should stop, with the error if there is one.
      def run(&ended)
        @ended = ended
        @round_at = now
        slots.start(&ended)
        @thread = Thread.new do
          Thread.current.name = "queen-loop"
          round until @stopped
        rescue StandardError, NoMemoryError => e
          ended.call(e)
        end
      end

      # Makes the next call due in so many seconds at the latest.
      def hurry(seconds)
        @lock.synchronize do
          time = now + seconds
          next if time >= @due_at

          @due_at = time
          @calling ? @waker.wake_at(time) : @due.signal
        end
      end

      # A slot calls this when each lease of its bundle has an outcome.
      def finish(bundle)
        @lock.synchronize do
          slots.release(bundle)
          @freed = true
          fill
          hurry_for_more
          hurry(bundle.map(&:patience).min)
        end
      end

      def stop = quiet(leaving: true)

      def quiet(leaving: false)
        @lock.synchronize do
          @stopping = true
          @leaving ||= leaving
          slots.close
          fill
          hurry(0)
        end
      end

      def join(timeout) = !@thread.join(timeout).nil?
      def live? = @thread.nil? || (@thread.alive? ? now < @round_at + STUCK_AFTER : @leaving)
      # Only a restart brings a new password. That would lose outcomes, so leases get as long as they last by default.
      def refused? = @server.refused_for?(holding? ? 300 : 60)
      def holding? = !@held.empty?

      # Why the worker is not ready, or nil.
      def trouble
        return "the worker is stopping" if @stopping

        @thread ? @server.trouble : "the worker is starting"
      end

      def kill
        @thread&.kill&.join(1)
        slots.kill
      end

      private

      def round
        @round_at = now
        @server.declare unless @stopping && @server.introduced?
        reports, request = @lock.synchronize { begin_call }
        asked_at = now
        result = @server.wait(reports.values, **request)
        @lock.synchronize { absorb(reports, result, asked_at) }
        return @stopped = true if request[:state] == "stopped"

        result["drained"] ? end_burst : rest(result.fetch("again_ms") / 1000.0)
      rescue SetupError, *Session::ERRORS => e
        failed(e, reports)
      end

      # Returns the report of each lease that the server knows, and the other arguments of the call.
      def begin_call
        @prefetched.review
        reports = @held.to_h { |lease| [lease, lease.report] }.compact
        request = { seconds: timeout, slots: @prefetched.spare_slots, ahead: @prefetched.room, take: @take += 1,
                    seen: @seen, state:, burst: @burst && @held.all?(&:finished?) }
        @more = request[:slots].zero? && request[:ahead].zero?
        @freed = false
        @calling = true
        @waker.wake_at(@due_at = [@server.due_at, *@held.map(&:news_at)].min)
        [reports, request]
      end

      # Only a result tells the prefetched leases that a delivery no longer runs alone.
      def timeout
        return 0 if @freed && @prefetched.held_back?

        holding? ? BUSY_WAIT : IDLE_WAIT
      end

      def state
        return "working" unless @stopping

        @leaving && !holding? ? "stopped" : "stopping"
      end

      def end_call
        @calling = false
        @waker.wake_at(NEVER)
      end

      def absorb(reports, result, asked_at)
        end_call
        @seen = @take
        @more = result.key?("more")
        reports.zip(result.fetch("answers")) do |(lease, report), answer|
          @held.delete(lease) unless @answers.apply(lease, report, answer, asked_at)
          start([lease]) if answer["start"] && lease.alone?
        end
        taken = result.fetch("deliveries").map { |delivery| Lease.new(delivery, asked_at, self) }
        @held.merge(taken)
        @prefetched.update(taken.reject(&:alone?), alone: result.key?("alone"))
        fill
        hurry_for_more if @freed
      end

      # Gives the free slots to the leases whose turn it is.
      def fill
        return (hurry(0) if @prefetched.give_back) if @stopping

        @prefetched.next_in_line.each do |bundle|
          if bundle.all?(&:ready?)
            start(@prefetched.remove(bundle))
          elsif bundle.count(&:ask).positive?
            hurry(0)
          end
        end
      end

      def start(bundle)
        hurry(0) unless slots.add(bundle)
      end

      # Prefetched leases are refilled early only when all have begun.
      def hurry_for_more
        hurry(slots.idle? ? 0 : MOMENT) if @more && @prefetched.empty?
      end

      def rest(seconds)
        @lock.synchronize do
          hurry(seconds)
          while (left = @due_at - now).positive?
            @due.wait(left)
          end
        end
      end

      def end_burst
        return rest(0.1) unless @server.all_declared?

        stop
        @ended.call(nil)
      end

      def failed(error, reports)
        @lock.synchronize do
          end_call
          @due_at = NEVER
          @answers.missed(reports.to_h)
          @prefetched.park
        end
        rest(@server.failed(error, holding: holding?, &@ended))
      end
    end
  end
end
