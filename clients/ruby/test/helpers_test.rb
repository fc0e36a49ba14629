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

  test "a job of an unknown class raises" do
    Queen.enqueue("default", { job_class: "AbsentJob" })
    assert_output("", /AbsentJob/) do
      assert_match "AbsentJob", assert_raises(Queen::UnknownJobClass) { perform_queen_jobs }.message
    end
  end

  test "retries run as in a worker, and the last error is raised" do
    ScriptJob.script = -> { Note.create! && raise(ScriptJob::Flaky) }
    ScriptJob.perform_later
    assert_raises(ScriptJob::Flaky) { perform_queen_jobs }
    assert_equal 2, Note.count
    assert_match "Flaky", queen_jobs(ScriptJob, state: "dead").first.error
  end

  test "jobs, retries and postponements are due by the test's clock, wherever it has travelled" do
    [Time.utc(2001), Time.utc(2035)].each do |start|
      travel_to start
      steps = [-> { retry_job(wait: 1.hour) }, -> { raise Queen::Postpone.new(delay: 1.hour) }, -> {}]
      ScriptJob.script = -> { instance_exec(&steps.shift) }
      ScriptJob.set(wait: 1.hour).perform_later
      3.times do
        assert_queen_enqueued ScriptJob, run_at: 1.hour.from_now
        travel 59.minutes
        assert_equal 0, perform_queen_jobs
        travel 1.minute
        assert_equal 1, perform_queen_jobs
      end
    end
  end

  test "a job does not run if the test has travelled past its ttl" do
    [1.hour, 3.hours].each { |ttl| NoteJob.set(ttl:).perform_later(ttl.inspect) }
    travel 2.hours
    assert_equal [1, ["3 hours"]], [perform_queen_jobs, Note.pluck(:text)]
  end

  test "a flow runs inside the test's transaction" do
    ScriptJob.script = lambda do |role|
      next Note.create!(text: queen.needs.first.result) if role == "last"

      role == "parent" ? queen.children(:parts, [1, 2].map { ScriptJob.new(_1) }).sum(&:result) : role
    end
    last = Queen.enqueue_flow { |flow| flow.add(ScriptJob.new("last"), needs: flow.add(ScriptJob.new("parent"))) }
    assert_queen_enqueued ScriptJob, args: ["last"], state: "waiting"
    assert_equal "waiting", Queen.wait_job("default", last.provider_job_id)["state"]
    perform_queen_jobs(scheduled: true)
    assert_equal ["3"], Note.pluck(:text)
    refute_queen_enqueued ScriptJob
  end

  test "sleeps and timeouts pass by the test's clock or on request, but no wait without a timeout does" do
    ScriptJob.script = lambda do
      queen.sleep_until(:nap, 1.day.from_now)
      queen.step(:awake) { Note.create!(text: "awake") }
      Note.create!(text: [queen.wait_for(:a, timeout: 1.day), queen.wait_for(:b)].to_json)
    end
    travel_to Time.utc(2001)
    id = ScriptJob.perform_later.provider_job_id
    [[0, 0], [23.hours, 0], [1.hour, 1]].each do |time, count|
      travel time
      perform_queen_jobs
      assert_equal count, Note.count
    end
    2.times { perform_queen_jobs(scheduled: true) }
    assert_equal(%w[too_late signalled], %i[a b].map { Queen.signal_job("default", id, _1, by: "ada") })
    perform_queen_jobs
    assert_equal ["awake", '[null,{"by":"ada"}]'], Note.order(:id).pluck(:text)
  end

  test "a refutation does not hold merely because of how it is written" do
    options = { queue: :later, key: 7, priority: -1 }
    NoteJob.set(**options).perform_later("x")
    assert_raises(Minitest::Assertion) { refute_queen_enqueued NoteJob, **options, state: :ready }
    assert_raises(ArgumentError) { refute_queen_enqueued ScriptJob, arguments: [] }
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

  test "they also see the jobs of a flow and run steps, but cannot wait" do
    seen = []
    ScriptJob.script = ->(name) { name ? seen << queen.step(:only) { name } : queen.wait_for(:go) }
    assert_enqueued_jobs(2) { Queen.enqueue_flow { _1.add(ScriptJob.new(:b), needs: _1.add(ScriptJob.new(:a))) } }
    perform_enqueued_jobs
    assert_equal %i[a b], seen
    assert_match "Queen::TestHelper", assert_raises(Queen::Error) { ScriptJob.perform_now(nil) }.message
  end
end
