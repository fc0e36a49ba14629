# frozen_string_literal: true

module Queen
  # The steps and waits of one run of a job.
  class Steps
    # How many steps this run has saved or replayed.
    attr_reader :passed

    delegate :awaited, to: :@waits
    delegate :settle, to: :@cancellation

    def initialize(delivery, job)
      @delivery = delivery
      @job = job
      @calls = StepCalls.new(delivery, delivery.lease)
      @guard = StepGuard.new(delivery, job)
      @way = StepWay.new(calls, @guard)
      @cancellation = StepCancellation.new(delivery, @guard)
      @attempts = StepAttempts.new
      @failures = StepFailures.new(delivery, calls, @way, @cancellation)
      @work = StepWork.new(delivery, calls, @guard)
      @waits = StepWaits.new(delivery, job, calls, @way, @cancellation)
      @rounds = Hash.new(0)
      @troubles = {}
      @passed = 0
    end

    def step(name, transaction: true, max_attempts: nil, time_limit: nil, &block)
      raise ArgumentError, "queen.step needs a block" unless block

      StepAttempts.check(max_attempts)
      time_limit = Codec.time_limit(time_limit)
      once(name) do |text|
        @failures.replay(text)
        outcome, stored = calls.expect(text, calls.find(text), %w[saved absent])
        stored = attempt(text, max_attempts) { work(text, transaction, time_limit, &block) } if outcome == "absent"
        @passed += 1
        StepResult.unpack(Result.read(stored))
      end
    end

    def cancellable(&block)
      block ? @cancellation.inside(&block) : raise(ArgumentError, "queen.cancellable needs a block")
    end

    def had_passed?(name)
      text = Codec.name(name)
      return false unless @delivery.lease

      @guard.before_passed
      @troubles.delete([text])
      @way.passed?(text)
    rescue ActiveRecord::ActiveRecordError, PG::Error => e
      note_trouble([text], e)
      raise
    end

    def sleep_for(name, duration)
      waiting(name) { |text| @waits.await(text, Float(duration), %w[timed_out signalled], sleep: true) }
      nil
    end

    def sleep_until(name, time) = sleep_for(name, time.to_time - Time.now)

    # A signal without a value gives true, so that nil always means the timeout.
    def wait_for(name, timeout: nil)
      round = @rounds[Codec.name(name)] + 1
      outcome, stored = waiting(name, round) do |text|
        @guard.before_later_round(text) if round > 1
        @waits.await(text, timeout, %w[signalled timed_out], round:) { @rounds[text] = round }
      end
      Result.read(stored).then { |value| value.nil? || value } if outcome == "signalled"
    end

    def children(name, jobs = nil, timeout: nil, on_failure: nil, &block)
      raise ArgumentError, "queen.children needs jobs or a block" unless jobs || block

      on_failure = Codec.choice(:on_failure, on_failure, Flow::ON_FAILURE)
      waiting(name) do |text|
        @failures.replay(text)
        @waits.children(text, timeout, on_failure) { @failures.watch(text, @guard.aside?) { flow_of(jobs, &block) } }
      end
    end

    def needs = @needs ||= @waits.needs

    # Whether the job is known to be part of a flow. Its first step may have failed.
    def in_flow? = !@names.nil? || @delivery.steps? || @delivery.needed?
    def signalled? = calls.any?

    # Whether this run has saved a step, gone on from one with attempts of its own, or begun to clean up.
    def advanced? = @work.advanced? || @attempts.ended? || calls.cancelled_now?
    # Whether queen's attempts count anew since.
    def reset? = advanced? && @delivery.attempts_used > 1

    def cancelled? = @cancellation.met?
    def failed_with = @attempts.error
    def last_attempt = @attempts.last

    # The errors that retry_on, discard_on and rescue_from may go by, or nil for all. None once the outcome is settled.
    def to_handle(error) = @guard.refusal || failed_with ? [] : @failures.to_handle(error)

    # What must end the attempt instead of this error or of its retry, or nil: a dead letter, or a step's error.
    def verdict(error)
      return if error.is_a?(Interrupt) && !error.is_a?(StepAttempts::Failed)

      reason = @guard.refusal || @failures.final(failed_with || error) || @attempts.final(error) or return failed_with
      Fail.new(reason) unless error.is_a?(Fail) && error.message == reason
    end

    # The job asks for another run, in which a step must not go beyond its last attempt.
    def before_retry(error = nil)
      return unless @attempts.caught?(error)

      @failures.save_all
      @attempts.go_on
    end

    # Active Job is done with the job, which ends unless it has asked for a retry.
    def check_end
      @guard.check
      @attempts.check
      @delivery.successors.empty? ? [@way, @cancellation].each(&:check) : before_retry
    end

    # The job is about to be completed. A continuation skips its finished steps, with the waits in them.
    def finish
      check_end
      return if @finished || @delivery.rescued || @delivery.successors.any? || @job.queen_continuation?

      check_troubles
      @finished = true
      @waits.check_return unless cancelled?
    end

    private

    attr_reader :calls

    # A second step of that name would silently get the result of the first. One that has failed may be tried again.
    def once(name, round = 1)
      text = Codec.name(name)
      enter
      @troubles.delete(text)
      check_troubles
      fresh = (@names ||= Set["needs"]).add?(text)
      raise ArgumentError, "the step name #{text.inspect} is taken: each step needs its own" unless fresh || round > 1

      go_on(text, round) if @delivery.lease
      @delivery.current_step ? yield(text) : @cancellation.watch(text) { yield text }
    rescue StandardError => e
      @names.delete(text) if fresh
      note_trouble(text, e)
      raise
    end

    def go_on(name, round)
      @way.visit(name, round)
      @failures.go_on(name, round, @guard.aside?)
      @attempts.go_on unless @delivery.current_step
    end

    def note_trouble(key, error)
      @troubles[key] = error unless @failures.include?(error) || @troubles.any?
    end

    # An ensure clause may come to a step while the job is leaving for a wait.
    def enter
      throw @delivery if awaited
      @attempts.check
      @guard.before_any
    end

    # The code may take an error of queen's own for a step's, although an earlier run has done that step. So the job
    # cannot go on, except by trying that step again.
    def check_troubles
      raise @troubles.values.first if @troubles.any?
    end

    def attempt(name, max_attempts, &work)
      return yield unless @delivery.lease

      admit(name)
      cancellable = @cancellation.possible?
      return yield unless cancellable || max_attempts

      answer = calls.begin_step(name, failure: @failures.upcoming(name), cancellable:, max_attempts:)
      @failures.cancel(name, @guard.aside?) if answer == "cancelled"
      max_attempts ? @attempts.run(name, answer == "last_attempt", &work) : yield
    end

    def admit(name)
      @cancellation.before_step(name)
      @guard.before_work(name)
      @way.check(name)
      @delivery.mishaps&.before(name, 1, @delivery)
      calls.check
      @waits.give_back if @guard.stop_here?
    end

    def work(name, transaction, time_limit, &block)
      @failures.watch(name, @guard.aside?) do
        @delivery.mishaps&.before_work(name, time_limit)
        @work.run(name, transaction, time_limit) { @cancellation.outside(&block).tap { @guard.check } }
      end
    end

    def waiting(name, round = 1, &block)
      raise Error, "only a job that queen runs can wait: use perform_later, or Queen::TestHelper" unless @delivery.lease

      enter
      @guard.before_wait
      once(name, round, &block)
    end

    def flow_of(jobs, &block) = Flow.new.tap { |flow| flow.add_all(jobs) }.tap { |flow| block&.call(flow) }
  end
end
