# frozen_string_literal: true

module Queen
  class Error < StandardError; end

  # The database, the role or the configuration is not ready for queen. The message says what to do.
  class SetupError < Error; end

  # The worker cannot reach the database when it starts.
  class CannotConnect < SetupError; end

  # A value cannot be stored. Nothing was sent, so the transaction can go on.
  class EncodeError < Error; end

  # The call cannot commit with the open transactions. Nothing was sent.
  class TransactionError < Error; end

  # The message is no longer this worker's, so the transaction that tried to complete it must roll back.
  class Lost < Error; end

  # Raised by a step or wait inside queen.cancellable. The job may clean up, and then ends as cancelled.
  class Cancelled < StandardError; end

  # The work of a step was stopped at its time_limit.
  class StepTimeout < Error; end

  # Raised by a job or consumer to say how its delivery ends. retry_on and discard_on never handle it.
  class Verdict < StandardError; end

  # Makes a dead letter at once.
  class Fail < Verdict; end

  # The codec cannot read the message. A job becomes a dead letter, while a log's partition waits.
  class DecodeError < Fail; end

  # Uses up an attempt, and makes the next one after the delay.
  class Retry < Verdict
    attr_reader :delay

    def initialize(message = nil, delay: nil)
      @delay = delay && Float(delay)
      super(message)
    end
  end

  # Runs the job again after the delay, without using an attempt.
  class Postpone < Verdict
    attr_reader :delay

    def initialize(message = nil, delay:)
      @delay = Float(delay)
      super(message)
    end
  end

  # The worker has no such job class. One of another release may have it, so the job waits.
  class UnknownJobClass < Postpone; end

  # Raised in a thread whose work must end now. It is no StandardError, so that a plain rescue lets it pass.
  class Interrupt < Exception; end # rubocop:disable Lint/InheritException

  # Raised in a job or consumer at the end of its time limit. The attempt fails even if this is rescued.
  class TimeLimitExceeded < Interrupt; end
end
