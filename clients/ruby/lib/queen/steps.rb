# frozen_string_literal: true

module Queen
  # A child or a need, as the job that has waited for it sees it.
  JobResult = Struct.new(:name, :queue, :id, :state, :result, keyword_init: true) do
    def completed? = state == "completed"
  end

  # The steps of one run of a job.
  #
  # A wait leaves the job by throw, since error trackers and Active Job's log take any exception for a failure.
  # Whether a throw commits a transaction depends on the version of Rails, so a wait refuses to be in one.
  class Steps
    # The name and timeout of the step at which the run has ended, if it has.
    attr_reader :awaited
    # How many steps this run has saved or replayed.
    attr_reader :passed

    delegate :advanced?, :reset?, to: :@work
    delegate :to_handle, to: :@failures

    def initialize(delivery, job)
      @delivery = delivery
      @job = job
      @calls = StepCalls.new(delivery, delivery.lease)
      @guard = StepGuard.new(delivery, job)
      @failures = StepFailures.new(delivery, calls)
      @work = StepWork.new(delivery, calls, @guard)
      @rounds = {}
      @troubles = {}
      @passed = 0
    end

    def step(name, transaction: true)
      raise ArgumentError, "queen.step needs a block" unless block_given?

      once(name) do |text|
        @failures.replay(text)
        outcome, stored = calls.find(text)
        if expect(text, outcome, %w[saved absent]) == "absent"
          admit(text) if @delivery.lease
          stored = @failures.watch(text) { @work.run(text, transaction) { yield.tap { @guard.check } } }
        end
        @passed += 1
        StepResult.unpack(Result.read(stored))
      end
    end

    def sleep_for(name, duration)
      waiting(name) { |text| await(text, Float(duration), %w[timed_out signalled], sleep: true) }
      nil
    end

    def sleep_until(name, time) = sleep_for(name, time.to_time - Time.now)

    # A signal without a value gives true, so that nil always means the timeout.
    def wait_for(name, timeout: nil)
      outcome, stored = waiting(name, again: @rounds.key?(Codec.name(name))) do |text|
        round = @rounds.fetch(text, 0) + 1
        @guard.before_later_round(text) if round > 1
        await(text, timeout, %w[signalled timed_out], round: (round if round > 1)).tap { @rounds[text] = round }
      end
      Result.read(stored).then { |value| value.nil? || value } if outcome == "signalled"
    end

    def children(name, jobs = nil, timeout: nil, on_failure: nil, &block)
      raise ArgumentError, "queen.children needs jobs or a block" unless jobs || block

      on_failure = Codec.choice(:on_failure, on_failure, Flow::ON_FAILURE)
      waiting(name) do |text|
        @failures.replay(text)
        outcome, page = calls.find(text)
        calls.add_children(text, @failures.watch(text) { flow_of(jobs, &block) }, on_failure:) if outcome == "absent"
        _, page = await(text, timeout, %w[ended timed_out]) unless outcome == "ended"
        jobs_of(text, page)
      end
    end

    def needs
      @needs ||= jobs_of("needs", calls.find("needs").last)
    end

    # Whether the job is known to be part of a flow. Its first step may have failed.
    def in_flow? = !@names.nil? || @delivery.steps? || @delivery.needed?
    def signalled? = calls.any?

    # The dead letter that must end the job instead of this error or of its retry, or nil.
    def verdict(error)
      reason = @guard.refusal || @failures.final(error)
      Fail.new(reason) if reason && !(error.is_a?(Fail) && error.message == reason)
    end

    # The job is about to be completed. A continuation skips its finished steps, with the waits in them.
    def finish
      @guard.check
      return if @finished || @delivery.rescued || @delivery.successors.any? || @job.queen_continuation?

      check_troubles
      @finished = true
      name, round = calls.woken_by
      return if name.nil? || name == "needs" || (@names&.include?(name) && @rounds.fetch(name, 1) >= round)

      Notice.write(:warn, "#{@delivery.label} (#{@job.class}) has completed without coming back to its wait " \
                          "#{name.inspect}: perform restarts from the top, so move the condition of an early " \
                          "return into a step")
    end

    private

    attr_reader :calls

    # A second step of that name would silently get the result of the first. One that has failed may be tried again.
    def once(name, again: false)
      text = Codec.name(name)
      enter
      @troubles.delete(text)
      check_troubles
      @names ||= Set["needs"]
      fresh = @names.add?(text)
      raise ArgumentError, "the step name #{text.inspect} is taken: each step needs its own" unless fresh || again

      @failures.go_on(text) if @delivery.lease
      yield text
    rescue StandardError => e
      @names.delete(text) if fresh
      @troubles[text] = e unless @failures.include?(e) || @troubles.any?
      raise
    end

    # An ensure clause may come to a step while the job is leaving for a wait.
    def enter
      throw @delivery if awaited
      @guard.before_any
    end

    # The code may take an error of queen's own for a step's, although an earlier run has done that step. So the job
    # cannot go on, except by trying that step again.
    def check_troubles
      raise @troubles.values.first if @troubles.any?
    end

    def admit(name)
      @guard.before_work(name)
      calls.check
      return unless @guard.stop_here?

      @job.queen_keep_progress if @job.queen_unsaved_progress?
      leave(nil, nil)
    end

    def waiting(name, **options, &block)
      raise Error, "only a job that queen runs can wait: use perform_later, or Queen::TestHelper" unless @delivery.lease

      enter
      @guard.before_wait
      once(name, **options, &block)
    end

    def await(name, timeout, outcomes, **options)
      timeout &&= Float(timeout).clamp(0..)
      keep_continuation(name)
      outcome, stored = calls.await(name, timeout, **options.compact)
      leave([name, *options[:round]].join("#"), timeout) if outcome == "waiting"
      [expect(name, outcome, outcomes), stored]
    end

    # A continuation's progress is in the message, which a wait does not write. So the job is first given back with it.
    def keep_continuation(name)
      return unless @job.queen_unsaved_progress?(name) && %w[absent pending].include?(calls.find(name).first)

      @job.queen_keep_progress(name)
      leave(nil, nil)
    end

    def leave(name, timeout)
      @awaited = [name, timeout]
      throw @delivery
    end

    def expect(name, outcome, outcomes)
      outcomes.include?(outcome) ? outcome : raise(Error, "the job has another kind of step named #{name.inspect}")
    end

    def flow_of(jobs)
      Flow.new.tap do |flow|
        (jobs.is_a?(Enumerable) ? jobs : Array.wrap(jobs)).each { |job| flow.add(job) }
        yield flow if block_given?
      end
    end

    def jobs_of(name, page)
      jobs = []
      while page
        jobs.concat(page.fetch("jobs"))
        page = page["resume_after"]&.then { |after| calls.look(name, after:).last }
      end
      jobs.map do |job|
        JobResult.new(id: job["message_id"], result: Result.read(job["result"]),
                      **job.slice("name", "queue", "state").symbolize_keys)
      end
    end
  end
end
