# frozen_string_literal: true

require "test_helper"

class QueenHelpersTest < ActiveSupport::TestCase
  include ActiveRecord::TestFixtures
  include Queen::TestHelper

  test "jobs can be asserted and run inside the test's transaction" do
    NoteJob.set(key: "ada").perform_later("now")
    NoteJob.set(wait: 1.day, queue: "later").perform_later("tomorrow")
    Queen.enqueue("python", { resize: 1 })
    assert_predicate Note.connection, :transaction_open?
    assert_queen_enqueued NoteJob, args: ["now"], key: "ada"
    assert_queen_enqueued NoteJob, queue: "later", state: "scheduled", run_at: (Time.utc(2020)..)
    assert_raises(Minitest::Assertion) { assert_queen_enqueued NoteJob, args: ["never"] }
    assert_raises(Minitest::Assertion) { assert_queen_enqueued NoteJob, count: 1 }
    assert_raises(Minitest::Assertion) { refute_queen_enqueued NoteJob }

    assert_equal [1, ["now"]], [perform_queen_jobs, Note.pluck(:text)]
    assert_equal [1, %w[now tomorrow]], [perform_queen_jobs(scheduled: true), Note.order(:id).pluck(:text)]
    refute_queen_enqueued NoteJob
  end

  test "retries run as in a worker, and the last error is raised" do
    ScriptJob.script = -> { Note.create! && raise(ScriptJob::Flaky) }
    ScriptJob.perform_later
    assert_raises(ScriptJob::Flaky) { perform_queen_jobs }
    assert_equal 2, Note.count
    assert_match "Flaky", queen_jobs(ScriptJob, state: "dead").first.error
  end

  test "a job that always wants to run again at once is an error" do
    ScriptJob.script = -> { raise Queen::Postpone.new(delay: 0) }
    ScriptJob.perform_later
    assert_match "100 times", assert_raises(Queen::Error) { perform_queen_jobs }.message
  end
end

class ActiveJobHelpersTest < ActiveSupport::TestCase
  include ActiveJob::TestHelper

  test "Active Job's own helpers work, also for a job that uses queen" do
    seen = []
    ScriptJob.script = -> { seen << [queen.attempt, queen.cancelled?, queen.complete!, queen.idempotency_key] }
    job = assert_enqueued_with(job: ScriptJob) { ScriptJob.set(key: "ada").perform_later }
    perform_enqueued_jobs
    assert_equal [[1, false, nil, job.job_id]], seen
  end
end
