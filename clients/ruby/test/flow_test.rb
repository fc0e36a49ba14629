# frozen_string_literal: true

require "test_helper"

class FlowTest < QueenTest
  class MovingJob < ScriptJob
    retry_on IOError, queue: "slow", priority: 5, wait: 1.hour
  end

  class WatchfulJob < ScriptJob
    rescue_from(Exception) { Note.create!(text: "rescued") }
    after_perform { Note.create!(text: "performed") }
  end

  module Reversal
    def self.name = "reversal"
    def self.encode(bytes) = bytes.reverse
    def self.decode(bytes) = bytes.reverse
  end

  setup { configure("default", retry_delay: "1 hour", keep_finished: "1 day") }

  test "a flow commits with the data, and a job gets the results of its needs from any queue and language" do
    script { |number| number ? { square: number**2 } : queen.needs.map { [_1.name, _1.queue, _1.result] } }
    Note.transaction do
      pair(ScriptJob.new(1), ScriptJob.new(nil))
      raise ActiveRecord::Rollback
    end
    assert_empty jobs
    last = Queen.enqueue_flow do |flow|
      flow.add(ScriptJob.new(2), name: :two)
      others = [flow.add(ScriptJob.new(3), queue: "other"), flow.add_message("python", { resize: 1 })]
      flow.add(ScriptJob.new(nil), needs: [:two, others], keep_result: true)
    end
    start_worker(%w[default other])
    assert_equal "waiting", Queen.wait_job(*address(last), timeout: 0)["state"]
    sql("SELECT queen.complete(message_id, receipt, '7') FROM queen.dequeue('python')")
    assert_equal [["two", "default", { "square" => 4 }], ["#2", "other", { "square" => 9 }], ["#3", "python", 7]],
                 result_of(last)
  end

  test "a mistake in a flow adds nothing" do
    job = NoteJob.new("x")
    [[job, {}], [NoteJob, {}], [job.dup, { name: "a" }], [job.dup, { needs: job.dup }], [job.dup, { needs: :b }]]
      .each do |other, options|
      assert_raises(ArgumentError) { Queen.enqueue_flow { _1.add(job, name: :a) && _1.add(other, **options) } }
    end
    assert_nil(Queen.enqueue_flow { nil })
    assert_empty jobs
  end

  test "a wait is no failure, success or execution, and needs only the consumer right" do
    script do
      first = queen.step(:first) { Note.create!(text: "first") && { long: 1, a: :b } }
      queen.sleep_for(:nap, 1.hour)
      [first, queen.wait_for(:go), queen.wait_for(:never, timeout: 1.hour), executions, queen.attempt]
    end
    job = WatchfulJob.set(max_attempts: 1, keep_result: true).perform_later
    errors = []
    ActiveSupport::Notifications.subscribed(->(*, event) { errors << event[:exception] }, "perform.active_job") do
      assert_equal %w[waiting sleep], work_as_consumer(job)
    end
    run_job(job)
    assert_equal %w[waiting signal], work_as_consumer(job)
    Note.transaction { Queen.signal_job(*address(job), :go, "undone") && raise(ActiveRecord::Rollback) }
    assert_equal(%w[signalled too_late], Array.new(2) { Queen.signal_job(*address(job), :go, false) })
    work_off
    assert_equal %w[saved timed_out signalled waiting], Queen.list_steps(*address(job)).pluck("state")
    run_job(job)
    work_off
    assert_equal [{ "long" => 1, "a" => "b" }, false, nil, 1, 1], result_of(job)
    assert_equal [%w[first performed], [nil]], [notes, errors.uniq]
    assert_no_match job.provider_job_id, @log.string
  end

  test "a step commits with its data or not at all, and has the same value in each run" do
    seen = @seen
    script do
      seen << queen.step(:first) { Note.create!(text: "first") && { long: 1, a: 2 } }.keys
      queen.step(:second) { Note.create!(text: executions) && executions == 1 && raise(ScriptJob::Flaky) }
    end
    job = ScriptJob.perform_later
    work_off
    assert_equal [%w[first 2], [%i[a long]] * 2, nil], [notes, all_seen, result_of(job)]
  end

  test "a step that is left by break commits nothing" do
    script { queen.step(:left) { break if Note.create!(text: "left") } }
    job = ScriptJob.perform_later
    work_off
    assert_equal [[], "dead"], [notes, look(job)["state"]]
  end

  test "a step that was told to stop is not saved" do
    seen = @seen
    script do
      queen.step(:half, transaction: false) { queen.lease.signal }
    ensure
      seen << Queen.list_steps(queue_name, provider_job_id)
      Queen.cancel_job(queue_name, provider_job_id)
    end
    ScriptJob.perform_later
    work_off
    assert_equal [[]], all_seen
  end

  test "of a job or a mail that a step returns, only the id is saved" do
    mail = GreetingMailer.with(to: "ada@example.com").hello("Ada").message.tap { _1.attachments["a.pdf"] = "\0" }
    mail.message_id = "1@example.com"
    script { [queen.step(:job) { NoteJob.set(queue: "other").perform_later("x") }, queen.step(:mail) { mail }] }
    job = ScriptJob.set(keep_result: true).perform_later
    work_off
    assert_equal [*jobs("other").pluck("message_id"), "1@example.com"], result_of(job)
  end

  test "the step of a job that is cancelled meanwhile rolls back, and ends the run" do
    script do
      queen.step(:late) do
        Note.create!(text: "late")
        Thread.new { Queen.cancel_job(queue_name, provider_job_id) }.value
      end
      Note.create!(text: "after")
    end
    job = WatchfulJob.perform_later
    work_off
    assert_equal [[], "cancelled"], [notes, look(job)["state"]]
  end

  test "a retry that names another queue keeps links, steps and early signals" do
    script do |role|
      next queen.needs.map(&:result) if role == "last"

      queen.step(:once) { Note.create!(text: role).id } if role == "steps"
      raise IOError if executions == 1

      role == "signal" ? queen.wait_for(:go) : [queue_name, executions]
    end
    needed, last = pair(MovingJob.new("needed"), ScriptJob.new("last"))
    steps, signal, = %w[steps signal plain].map { MovingJob.set(keep_result: true).perform_later(_1) }
    Queen.signal_job(*address(signal), :go)
    work_off
    assert_equal [%w[low low low], 1], [jobs("default", "retrying").pluck("priority"), jobs("slow").size]
    [needed, steps, signal].each { run_job(_1) }
    start_worker
    assert_equal([[["default", 2]], ["default", 2], true], [last, steps, signal].map { result_of(_1) })
    assert_equal ["steps"], notes
  end

  test "a discarded need is no success, and a dead one holds its dependent up until it is retried" do
    script { |error| error && Note.none? ? raise(error.constantize) : queen.needs.map(&:state) }
    _, doomed = pair(ScriptJob.new("ScriptJob::Obsolete"), ScriptJob.new(nil))
    _, tolerant = pair(ScriptJob.new("ScriptJob::Obsolete"), ScriptJob.new(nil), on_failure: :run)
    dead, patient = pair(ScriptJob.new("ScriptJob::Flaky"), ScriptJob.new(nil))
    start_worker
    assert_equal "dead", Queen.wait_job(*address(doomed), timeout: PATIENCE)["state"]
    assert_equal ["discarded"], result_of(tolerant)
    eventually { look(patient)["wait_reason"] == "needs_dead_job" }
    Note.create!(text: "repaired")
    run_job(dead)
    assert_equal ["completed"], result_of(patient)
  end

  test "many parents add their children once, and go on with their ends" do
    script do |number|
      raise Queen::Fail if number == 2
      next queen.step(:done) { queen.complete!(30) } if number == 3
      next number * 10 if number

      found = queen.children(:parts, on_failure: :run) do |flow|
        Note.create! && (1..3).each { flow.add(ScriptJob.new(_1)) }
      end
      raise ScriptJob::Flaky if executions == 1

      (found + queen.children(:none, [])).map { [_1.completed?, _1.result] }
    end
    parents = Array.new(10) { ScriptJob.set(keep_result: true).perform_later(nil) }
    start_worker(concurrency: 3)
    assert_equal [[[true, 10], [false, nil], [true, 30]]], parents.map { result_of(_1) }.uniq
    assert_equal [10, 40], [notes.size, jobs.size]
  end

  test "results that do not fit in one answer are all read" do
    script do |size|
      size ? "x" * size : queen.children(:big, Array.new(4) { ScriptJob.new(6_000_000) }).map { _1.result.size }
    end
    start_worker
    assert_equal [6_000_000] * 4, result_of(ScriptJob.set(keep_result: true).perform_later(nil))
  end

  test "mistakes in a job are errors that say so" do
    mistakes = {
      /retrying.*"a" is taken/ => -> { 2.times { queen.step(:a) { nil } } },
      /dead.*inside a transaction/ => -> { Note.transaction { Note.create! && queen.wait_for(:go) } },
      /dead.*or a step/ => -> { queen.step(:a) { queen.sleep_for(:nap, 1) } },
      /dead.*step "a" is inside/ => -> { Note.transaction { [queen.complete!, queen.step(:a) { Note.create! }] } },
      /retrying.*another kind/ => -> { executions == 1 ? queen.step(:a) { retry_job && 1 } : queen.wait_for(:a) },
      /dead.*step "a" cannot be stored/ => -> { queen.step(:a) { Note.create! && "\0" } },
      /dead.*contains itself/ => -> { [].tap { _1 << _1 } }
    }
    script { |index| instance_exec(&mistakes.values[index]) }
    all = Array.new(mistakes.size) { ScriptJob.set(keep_result: true).perform_later(_1) }
    work_off
    mistakes.keys.zip(all) { |pattern, job| assert_match pattern, look(job).values_at("state", "last_error").join }
    assert_empty notes
    assert_raises(Queen::TransactionError) { Note.transaction { Queen.wait_job(*address(all.first)) } }
  end

  test "steps, signals and results pass through the codec" do
    Queen.config.codec = Reversal
    script do |child|
      next "secret" if child

      [queen.step(:a) { "secret" }, queen.wait_for(:go), queen.children(:b, ScriptJob.new(true)).first.result]
    end
    job = ScriptJob.set(keep_result: true).perform_later(false)
    Queen.signal_job(*address(job), :go, "secret")
    start_worker
    assert_equal ["secret"] * 3, result_of(job)
    assert_equal ["secret"], Queen.list_steps(*address(job), step: :a).pluck("result")
    # Other tests' steps stay in the table for a while after their queues are dropped.
    steps = sql("SELECT result::text FROM queen.job_steps JOIN queen.queues USING (queue_id)")
    assert_no_match "secret", [jobs, steps].to_s
    assert_match "reversal", steps.to_s
  end

  private

  def address(job) = [job.queue_name, job.provider_job_id]
  def look(job) = Queen.get_job(*address(job))
  def run_job(job) = sql("SELECT queen.run_job(?, ?)", *address(job))

  def pair(first, second, **options)
    Queen.enqueue_flow { |flow| [flow.add(first), flow.add(second, needs: first, keep_result: true, **options)] }
  end

  def result_of(job)
    ended = Queen.wait_job(*address(job), timeout: PATIENCE)
    assert_equal "completed", ended["state"], ended["last_error"]
    ended["result"]
  end

  def work_as_consumer(job)
    sql("GRANT ALL ON notes, notes_id_seq TO PUBLIC")
    as_role(:consumer) { work_off }
    look(job).values_at("state", "wait_reason")
  ensure
    sql("REVOKE ALL ON notes, notes_id_seq FROM PUBLIC")
  end
end
