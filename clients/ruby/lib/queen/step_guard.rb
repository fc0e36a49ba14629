# frozen_string_literal: true

module Queen
  # Refuses the steps and waits that would be undone or repeated. The job stays refused if its code rescues the error.
  class StepGuard
    WHOLE = "a job with queen_exactly_once is one transaction, so it can have no steps or waits: remove that line, " \
            "and put the writes into steps"
    MISPLACED_WAIT = "a job cannot wait inside a transaction or a step: move the wait after that block"

    attr_reader :refusal

    def initialize(delivery, job)
      @delivery = delivery
      @job = job
      @fiber = Fiber.current
    end

    # Whether this code may run beside the job's own, in another thread or fiber.
    def branch? = !Fiber.current.equal?(@fiber)

    # Whether a replay need not come to a step that begins here. A continuation skips what it has finished.
    def aside? = branch? || !@delivery.current_step.nil? || @job.queen_continuation?

    def check
      raise Fail, refusal if refusal
    end

    def refuse(reason)
      @refusal ||= reason
      check
    end

    def before_any
      refuse WHOLE if @delivery.exactly_once?
      check
    end

    def before_wait
      refuse MISPLACED_WAIT if Pools.in_transaction.any? || @delivery.current_step
    end

    def before_work(name)
      return unless Transactions.open?

      refuse "step #{name.inspect} is inside a transaction, such as that of with_lock or of another step, which " \
             "could undo it: begin the transaction or take the lock inside the step, and do not nest steps"
    end

    # Waits are told apart by counting them from the top, but a continuation does not start there.
    def before_later_round(name)
      refuse "a continuation cannot wait for #{name.inspect} again: use another name" if @job.queen_continuation?
    end

    def before_passed
      refuse "a continuation does not restart from the top, so it cannot ask had_passed?" if @job.queen_continuation?
    end

    # Whether to give the job back before its next step. Only its own thread can leave, and only from outside a step.
    def stop_here?
      @delivery.lease.told_to_stop? && @delivery.current? && !@delivery.current_step && Pools.in_transaction.none?
    end
  end
end
