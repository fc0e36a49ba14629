# frozen_string_literal: true

require "test_helper"

class TypeTest < QueenTest
  include Queen::TestHelper

  class HandlingJob < ActiveJob::Base
    retry_on IOError, wait: 1.day
    retry_on KeyError, wait: 1.day, queue: "slow"
    retry_on(RangeError, attempts: 1) { nil }
    retry_on TypeError, attempts: 1
    discard_on ArgumentError
    rescue_from(ZeroDivisionError) { nil }

    def perform(error) = raise(error.constantize, "no luck")
  end

  test "a job has its class as its type, however it is enqueued" do
    NoteJob.perform_later("now")
    NoteJob.set(wait: 1.day, headers: { a: 1 }).perform_later("later")
    ActiveJob::QueueAdapters::QueenAdapter.new.enqueue_all([NoteJob.new("many")])
    assert_equal [["NoteJob"]] * 3,
                 sql("SELECT queen.job_type(message, headers - 'queen_type') FROM queen.list_jobs('default')")
    assert_queen_enqueued NoteJob, headers: { a: 1 }
    NoteJob.perform_later("\0")
    NoteJob.set(headers: { queen_type: "own" }).perform_later("x")
    Queen.enqueue("default", {}, type: :plain)
    assert_equal({ "NoteJob" => 4, "own" => 1, "plain" => 1 }, jobs.pluck("headers").pluck("queen_type").tally)
  end

  test "a mail has its mailer and action as its type" do
    GreetingMailer.with(to: "ada@example.com").hello("Ada").deliver_later(queue: "default")
    assert_equal "GreetingMailer#hello", jobs.first["headers"]["queen_type"]
  end

  test "the pauses of a continuation are not counted, and use no attempt" do
    script do
      @queen_paused = true # as in Rails 8.1, which older versions lack
      retry_job(wait: (1.day if executions == 3))
    end
    ScriptJob.set(max_attempts: 1).perform_later
    work_off
    assert_equal ["scheduled", 3], [jobs.first["state"], jobs.first["message"]["executions"]]
    assert_equal [[0, 0, 0]], sql("SELECT completed, failed, postponed FROM queen.stat_job_types('default')")
  end

  test "a job that raises counts as failed with its error, however Active Job handles that" do
    configure("default", retry_delay: "1 hour")
    errors = %w[ArgumentError IOError KeyError RangeError RuntimeError TypeError ZeroDivisionError]
    errors.each { |error| HandlingJob.set(headers: { queen_type: error }).perform_later(error) }
    work_off
    assert_equal errors.map { |error| [error, 0, 1, "#{error}: no luck"] },
                 sql("SELECT type, completed, failed, last_error FROM queen.stat_job_types('default')").sort
    assert_equal "KeyError", jobs("slow").first["headers"]["queen_type"]
  end
end
