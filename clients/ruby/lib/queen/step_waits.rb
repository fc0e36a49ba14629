# frozen_string_literal: true

module Queen
  # A child or a need, as the job that has waited for it sees it.
  JobResult = Struct.new(:name, :queue, :id, :state, :result, keyword_init: true) do
    def completed? = state == "completed"
  end

  # The waits of one run: for signals, times and other jobs.
  #
  # A wait leaves the job by throw, since error trackers and Active Job's log take any exception for a failure.
  # Whether a throw commits a transaction depends on the version of Rails, so a wait refuses to be in one.
  class StepWaits
    # The name and timeout of the step at which the run has ended, if it has.
    attr_reader :awaited

    def initialize(delivery, job, calls, way, cancellation)
      @delivery = delivery
      @job = job
      @calls = calls
      @way = way
      @cancellation = cancellation
    end

    # Returns the outcome and result. The block is called once the wait has ended, also by a cancellation.
    def await(name, timeout, outcomes, round: 1, **options)
      timeout &&= Float(timeout).clamp(0..)
      admit(name, round) unless @calls.ended?(name, round)
      keep_continuation(name)
      later = round if round > 1
      found = @calls.await(name, timeout, **{ round: later, cancellable:, **options }.compact)
      leave([name, *later].join("#"), timeout) if found.first == "waiting"
      outcome, = @calls.expect(name, found, [*outcomes, "cancelled"])
      yield if block_given?
      outcome == "cancelled" ? @cancellation.meet(name) : found
    end

    # The block returns their flow.
    def children(name, timeout, on_failure)
      outcome, page = @calls.find(name)
      if outcome == "absent"
        admit(name, 1)
        @calls.add_children(name, yield, on_failure:, cancellable:)
      end
      _, page = await(name, timeout, %w[ended timed_out]) unless outcome == "ended"
      jobs_of(name, page)
    end

    def needs
      @way.visit("needs")
      jobs_of("needs", @calls.find("needs").last)
    end

    # Ends the run without a wait, for a worker that is stopping.
    def give_back
      @job.queen_keep_progress if @job.queen_unsaved_progress?
      leave(nil, nil)
    end

    # Warns of a job that completes without coming back to the wait that has woken it.
    def check_return
      name, round = @calls.woken_by
      return if name.nil? || name == "needs" || @way.visited?(name, round)

      Notice.write(:warn, "#{@delivery.label} (#{@job.class}) has completed without coming back to its wait " \
                          "#{name.inspect}: perform restarts from the top, so move the condition of an early " \
                          "return into a step")
    end

    private

    def cancellable = @cancellation.possible? || nil

    def admit(name, round)
      @way.check(name, round)
      @delivery.mishaps&.before(name, round, @delivery)
    end

    # A continuation's progress is in the message, which a wait does not write. So the job is first given back with it.
    def keep_continuation(name)
      return unless @job.queen_unsaved_progress?(name) && !@calls.ended?(name, 1)

      @job.queen_keep_progress(name)
      leave(nil, nil)
    end

    def leave(name, timeout)
      @awaited = [name, timeout]
      throw @delivery
    end

    def jobs_of(name, page)
      jobs = []
      while page
        jobs.concat(page.fetch("jobs"))
        page = page["resume_after"]&.then { |after| @calls.look(name, after:).last }
      end
      jobs.map do |job|
        JobResult.new(id: job["message_id"], result: Result.read(job["result"]),
                      **job.slice("name", "queue", "state").symbolize_keys)
      end
    end
  end
end
