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

  test "rates are neither checked nor counted" do
    Queen::Database.query("SELECT FROM queen.declare_queue('default', 'work'), queen.configure('default', $1)",
                          { rate_limit: 1, rate_interval: "1 day" }.to_json)
    3.times { NoteJob.perform_later("x") }
    assert_equal 3, perform_queen_jobs
  end

  test "consumers get the events of the test's transaction, and their jobs run" do
    ScriptConsumer.script = ->(message) { NoteJob.perform_later("#{message} in #{queen.partition}") }
    ScriptJob.script = -> { %w[placed paid].each { Queen.push("orders", _1, partition: "ada") } }
    ScriptJob.perform_later
    assert_equal [5, ["placed in ada", "paid in ada"]], [perform_queen_jobs, Note.order(:id).pluck(:text)]
    assert_equal 0, perform_queen_jobs
    ScriptConsumer.script = ->(_) { raise IOError }
    Queen.push("orders", "lost")
    assert_raises(IOError) { perform_queen_jobs(queue: "orders") }
  end

  test "so do consumers of batches, and those that complete in their transaction" do
    ScriptConsumer.script = ->(messages) { Note.create!(text: messages.map(&:body).join) }
    ScriptConsumer.consumes "orders", group: "billing", batch_size: 2
    ScriptConsumer.queen_exactly_once
    %w[a b c].each { Queen.push("orders", _1) }
    assert_equal [2, %w[ab c]], [perform_queen_jobs, Note.order(:id).pluck(:text)]
  ensure
    ScriptConsumer.consumes "orders", group: "billing"
    ScriptConsumer.queen_transaction = nil
  end

  test "time_out ends one wait, also for children or of a job that waits already, or fails a step" do
    seen = []
    ScriptJob.script = lambda do
      states = queen.children(:parts, NoteJob.new("part")).map(&:state)
      nil until queen.wait_for(:go, timeout: 1.day)
      queen.step(:ship, time_limit: 30) { seen << :shipped }
    rescue Queen::StepTimeout => e
      seen << states << e.message
    end
    ScriptJob.perform_later
    %i[parts go].each { perform_queen_jobs(time_out: _1) }
    Queen.signal_job("default", assert_queen_enqueued(ScriptJob, state: "waiting").first.id, :go)
    perform_queen_jobs(time_out: :ship)
    assert_equal [["unfinished"], 'step "ship" ran for more than 30 s'], seen
  end

  test "cancel_at reaches a job that waits already" do
    ScriptJob.script = -> { suppress(Queen::Cancelled) { queen.cancellable { queen.wait_for(:go) } } || Note.create! }
    ScriptJob.perform_later
    assert_equal [1, 1, 1], [perform_queen_jobs, perform_queen_jobs(cancel_at: :go), Note.count]
  end

  test "a later round has a name of its own, and a name counts only where it acts" do
    ScriptJob.script = -> { queen.step(:charge) { 1 } && 3.times { queen.wait_for(:go, timeout: 1.day) } }
    id = ScriptJob.perform_later.provider_job_id
    Queen.signal_job("default", id, :go)
    perform_queen_jobs(time_out: "go#2")
    [{ cancel_at: :charge }, { time_out: :charge }, { cancel_at: "go#2" }, { time_out: :go }].each do |options|
      assert_raises(Queen::Error) { perform_queen_jobs(**options) }
    end
    perform_queen_jobs(cancel_at: "go#3")
    refute_queen_enqueued ScriptJob
  end

  test "time_out ends the attempt at a step that has no limit of its own" do
    ScriptJob.script = -> { suppress(StandardError) { queen.step(:charge) { 1 } } }
    ScriptJob.perform_later
    assert_raises(Queen::TimeLimitExceeded) { perform_queen_jobs(time_out: :charge) }
  end

  test "a name that no job comes to is an error, and a queue that does not exist a warning" do
    %i[cancel_at time_out].each do |option|
      NoteJob.perform_later("x")
      assert_match '"aproval"', assert_raises(Queen::Error) { perform_queen_jobs(option => :aproval) }.message
    end
    assert_output("", /nothing to run.*"mial"/) { perform_queen_jobs(queue: :mial) }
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
