# frozen_string_literal: true

module Queen
  # When each job is due by the clock of a test. Rails' +travel+ moves that clock, but not the server's.
  class TestClock
    # Tells the clock of each job and retry.
    module Adapter
      attr_accessor :clock

      private

      def new_job(job, time, *rest)
        clock.note(job.job_id, (time || Time.now).to_f)
        super(job, time && clock.on_server(time.to_f), *rest)
      end
    end

    def initialize
      @due = {}
      @waits = {}
    end

    def adapter
      ActiveJob::QueueAdapters::QueenAdapter.new.extend(Adapter).tap { |adapter| adapter.clock = self }
    end

    def note(job_id, time)
      @due[job_id] = time
    end

    def due_at(job_id) = @due[job_id]

    # A timeout counts from the first time that the job has come to its step.
    def note_wait(message_id, step, timeout)
      @waits[message_id] = [step, timeout && (Time.now.to_f + timeout)] unless @waits.dig(message_id, 0) == step
    end

    def timed_out?(message_id)
      @waits.dig(message_id, 1)&.then { |time| reached?(time) }
    end

    # Travelling drops the fraction of the second.
    def reached?(time)
      travelling? && time.floor <= Time.now.to_f
    end

    # After a travel into the past, what is yet to come must not be overdue for the server.
    def on_server(time)
      travelling? ? time + (real_time - Time.now.to_f).clamp(0..) : time
    end

    def travelling?
      before = real_time
      !Time.now.to_f.between?(before - 0.001, real_time + 0.001)
    end

    private

    def real_time = Process.clock_gettime(Process::CLOCK_REALTIME)
  end
end
