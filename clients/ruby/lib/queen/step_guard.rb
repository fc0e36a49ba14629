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
    end

    def check
      raise Fail, refusal if refusal
    end

    def before_any
      refuse WHOLE if @delivery.exactly_once?
      check
    end

    def before_wait
      in_transaction = Pools.in_transaction.any?
      return unless in_transaction || @delivery.current_step

      strict = @job.queen_safe?(:strict_steps) { "a wait inside a transaction or a step fails, or repeats its work" }
      refuse MISPLACED_WAIT if strict
      raise TransactionError, MISPLACED_WAIT if in_transaction
    end

    # The block has run, so its step must be neither repeated nor taken for failed.
    def unsavable(reason)
      @job.queen_safe?(:strict_steps) ? refuse(reason) : raise(Fail, reason)
    end

    def before_work(name)
      return unless Transactions.open?
      return unless @job.queen_safe?(:strict_steps) { "a step inside a transaction is undone with it, and runs again" }

      refuse "step #{name.inspect} is inside a transaction, such as that of with_lock or of another step, which " \
             "could undo it: begin the transaction or take the lock inside the step, and do not nest steps"
    end

    # Waits are told apart by counting them from the top, but a continuation does not start there.
    def before_later_round(name)
      refuse "a continuation cannot wait for #{name.inspect} again: use another name" if @job.queen_continuation?
    end

    def after_children(jobs)
      @job.queen_safe?(:on_child_failure) do
        "a job goes on without its dead child, even if that is retried" if jobs.any? { _1.state == "dead" }
      end
    end

    # Whether to give the job back before its next step. Only its own thread can leave, and only from outside a step.
    def stop_here?
      return false unless @delivery.lease.told_to_stop? && @delivery.current?
      return false if @delivery.current_step || Pools.in_transaction.any?

      @job.queen_safe?(:stop_between_steps) { "a stopping worker begins steps, and may have to interrupt one" }
    end

    private

    def refuse(reason)
      @refusal ||= reason
      check
    end
  end
end
