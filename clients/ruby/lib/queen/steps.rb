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

    def initialize(delivery, job)
      @delivery = delivery
      @job = job
    end

    def step(name, transaction: true)
      raise ArgumentError, "queen.step needs a block" unless block_given?

      once(name) do |text|
        work = -> { Result.dump_or_fail(yield, "step #{text.inspect}") }
        Result.read(Transactions.stepping { |pool| find_or_save(text, pool, transaction, &work) })
      end
    end

    def sleep_for(name, duration)
      waiting(name) { |text| await(text, Float(duration), %w[timed_out signalled], sleep: true) }
      nil
    end

    def sleep_until(name, time) = sleep_for(name, time.to_time - Time.now)

    # A signal without a value gives true, so that nil always means the timeout.
    def wait_for(name, timeout: nil)
      outcome, stored = waiting(name) { |text| await(text, timeout, %w[signalled timed_out]) }
      Result.read(stored).then { |value| value.nil? || value } if outcome == "signalled"
    end

    def children(name, jobs = nil, timeout: nil, on_failure: nil, &block)
      raise ArgumentError, "queen.children needs jobs or a block" unless jobs || block

      on_failure = Codec.choice(:on_failure, on_failure, Flow::ON_FAILURE)
      waiting(name) do |text|
        outcome, page = look(text)
        calls.add_children(text, flow_of(jobs, &block), on_failure:) if outcome == "absent"
        _, page = await(text, timeout, %w[ended timed_out]) unless outcome == "ended"
        jobs_of(text, page)
      end
    end

    def needs
      @needs ||= jobs_of("needs", look("needs").last)
    end

    # Whether the job is known to be part of a flow. Its first step may have failed.
    def in_flow? = !@names.nil? || @delivery.steps? || @delivery.needed?
    def signalled? = calls.any?

    private

    def calls
      @calls ||= StepCalls.new(@delivery, @delivery.lease)
    end

    # A second step of that name would silently get the result of the first. One that has failed may be tried again.
    def once(name)
      text = Codec.name(name)
      @names ||= Set["needs"]
      raise ArgumentError, "the step name #{text.inspect} is taken: each step needs its own" unless @names.add?(text)

      begin
        yield text
      rescue StandardError
        @names.delete(text)
        raise
      end
    end

    def look(name, **options)
      @delivery.steps? ? calls.look(name, **options) : ["absent", nil]
    end

    def find_or_save(name, pool, transaction, &work)
      outcome, stored = look(name, pool:)
      return stored if expect(name, outcome, %w[saved absent]) == "saved"

      save = -> { @delivery.lease ? calls.save(name, pool, &work) : Codec.parse(work.call || "null") }
      transaction ? Database.transaction(pool) { to_its_end(name, &save) } : save.call
    end

    # After return or break, Rails would commit the block's writes without the step.
    def to_its_end(name)
      ended = false
      yield.tap { ended = true }
    rescue Exception # rubocop:disable Lint/RescueException
      ended = true
      raise
    ensure
      ended ||= Thread.current.status == "aborting"
      raise Fail, "step #{name.inspect} was left by return, break or throw, and rolled back: use next" unless ended
    end

    def waiting(name, &)
      raise Error, "only a job that queen runs can wait: use perform_later, or Queen::TestHelper" unless @delivery.lease
      raise TransactionError, "a job cannot wait inside a transaction or a step" if Pools.in_transaction.any?

      once(name, &)
    end

    def await(name, timeout, outcomes, **options)
      timeout &&= Float(timeout).clamp(0..)
      keep_continuation(name)
      outcome, stored = calls.await(name, timeout, **options)
      leave(name, timeout) if outcome == "waiting"
      [expect(name, outcome, outcomes), stored]
    end

    # A continuation's progress is in the message, which a wait does not write. So the job is first given back with it.
    def keep_continuation(name)
      return unless @job.queen_unsaved_progress?(name) && %w[absent pending].include?(look(name).first)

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
