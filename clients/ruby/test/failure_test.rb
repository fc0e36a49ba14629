# frozen_string_literal: true

require "test_helper"

class FailureTest < QueenTest
  class Trap
    cattr_accessor :sprung

    def initialize
      self.class.sprung = true
    end
  end

  class CatchAllJob < ScriptJob
    discard_on Exception
  end

  class RescuingJob < ScriptJob
    rescue_from(IOError) { retry_job }
  end

  setup { configure("default", visibility_timeout: "1 hour") }

  test "retry_on runs its attempts with one idempotency key, and then leaves a dead letter that can run again" do
    seen = @seen
    script do
      seen << [executions, queen.idempotency_key, queen.key, queen.headers["traceparent"]]
      raise ScriptJob::Flaky, "no luck"
    end
    trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    id = ScriptJob.set(key: "ada", headers: { traceparent: trace }).perform_later.provider_job_id
    work_off
    assert_equal [[1, id, "ada", trace], [2, id, "ada", trace]], all_seen
    assert_equal ["dead"], jobs.pluck("state")
    assert_match(/\AScriptJob::Flaky: no luck\n  .*failure_test.rb/, jobs.first["last_error"])
    assert_equal "ScriptJob::Flaky: no luck", jobs.first["headers"]["last_error"]

    script { Note.create!(text: queen.idempotency_key) }
    sql("SELECT queen.retry_dead('default', before => 'infinity')")
    work_off
    assert_equal [[id], []], [notes, jobs]
  end

  test "a retry is the same job, with its error, and uses none of queen's attempts" do
    configure("default", keep_finished: "1 day")
    seen = @seen
    script do |text|
      seen << [text, provider_job_id, queen.attempt]
      retry_job(wait: executions < 3 ? nil : 1.day, priority: -1, error: IOError.new("no luck"))
    end
    ids = ["größe 😀", "\0"].index_with { |text| ScriptJob.set(max_attempts: 1).perform_later(text).provider_job_id }
    work_off
    assert_equal(ids.to_h { |text, id| [[text, id, 1], 3] }, all_seen.tally)
    assert_equal [["retrying", 3, "high", "IOError: no luck"]] * 2,
                 jobs.pluck("state", "attempts", "priority", "last_error")
  end

  test "a dead letter that runs again has all the attempts of retry_on" do
    seen = @seen
    script { (seen << executions) && raise(ScriptJob::Flaky) }
    id = ScriptJob.perform_later.provider_job_id
    work_off
    sql("SELECT queen.run_job('default', ?)", id)
    work_off
    sql("SELECT queen.retry_dead('default', before => 'infinity')")
    work_off
    assert_equal [1, 2] * 3, all_seen
  end

  test "a retry that has died in another queue also starts its count again" do
    seen = @seen
    script { (seen << executions) && (queue_name == "slow" ? raise(Queen::Fail) : retry_job(queue: "slow")) }
    ScriptJob.perform_later
    work_off(%w[default slow])
    sql("SELECT queen.retry_dead('slow', before => 'infinity')")
    work_off(["slow"])
    assert_equal [1, 2, 1], all_seen
  end

  test "a retry in another queue keeps its count and idempotency key, even if its dedup_key was used there" do
    configure("slow", dedup_until: "window", dedup_window: "1 day")
    Queen.config.dedup_scope = :queue
    NoteJob.set(queue: "slow", dedup_key: "a").perform_later("earlier")
    seen = @seen
    script { executions < 2 ? retry_job(queue: "slow") : seen << [queen.queue, queen.idempotency_key] }
    id = ScriptJob.set(dedup_key: "a").perform_later.provider_job_id
    work_off(%w[default slow])
    assert_equal [[["slow", id]], []], [all_seen, jobs]
  end

  test "a retry is not dropped as a duplicate of its own job" do
    %w[done delivered window].each do |dedup_until|
      configure(dedup_until, dedup_until:)
      ScriptJob.set(queue: dedup_until, dedup_key: "a").perform_later
    end
    script { executions < 4 ? retry_job : Note.create!(text: queue_name) }
    work_off(%w[done delivered window])
    assert_equal %w[delivered done window], notes.sort
  end

  test "a retry is not dropped as a duplicate of an earlier retry" do
    configure("default", dedup_until: "window", dedup_window: "1 day")
    script { executions < 5 ? retry_job : Note.create!(text: "done") }
    # As if the window of the first job had ended, so that its retry takes the key.
    Queen.enqueue("default", { job_class: "ScriptJob", queen: { dedup_key: "a" } })
    work_off
    assert_equal ["done"], notes
  end

  test "a retry gives way to a duplicate that is yet to run" do
    configure("default", dedup_until: "delivered")
    Queen.config.dedup_scope = :queue
    script do
      NoteJob.set(dedup_key: "a", wait: 1.day).perform_later("x")
      retry_job(wait: 1.day)
    end
    ScriptJob.set(dedup_key: "a").perform_later
    work_off
    assert_equal(["NoteJob"], jobs.map { |job| job["message"]["job_class"] })
  end

  test "the first id finds and cancels a retry that is a new job, with or without a history" do
    configure("kept", keep_finished: "1 day")
    script { retry_job(**(executions < 2 ? { key: "ada" } : { wait: 2.years }), error: IOError.new("no luck")) }
    ids = %w[default kept].index_with { |queue| ScriptJob.set(queue:).perform_later.provider_job_id }
    work_off(ids.keys)
    assert_nil as_role(:producer) { Queen.get_job("default", ids["default"]) }
    ids.each do |queue, id|
      job = Queen.get_job(queue, id)
      assert_equal ["scheduled", 2, id], [job["state"], job["message"]["executions"], job["headers"]["retry_of"]]
      assert_equal "cancelled", Queen.cancel_job(queue, id)
      assert_empty jobs(queue, "scheduled")
    end
    assert_equal([nil, "cancelled"], ids.map { |queue, id| Queen.get_job(queue, id)&.fetch("state") })
    assert_equal(%w[absent finished], ids.map { |queue, id| Queen.cancel_job(queue, id) })
    assert_equal ["IOError: no luck"] * 2, jobs("kept", "replaced").pluck("last_error")
    assert_no_match "WARNING", @log.string
  end

  test "retry_job counts before and after complete!, but retry_on only if that is rolled back" do
    script do |order|
      next Note.create!(text: order) if executions > 1

      Note.transaction do
        retry_job if order == "before"
        queen.complete!
        retry_job if order == "after"
        raise ScriptJob::Flaky if order == "rolled back"
      end
      raise ScriptJob::Flaky if order == "committed"
    end
    committed = ["before", "after", "rolled back", "committed"].map { |order| ScriptJob.perform_later(order) }.last
    work_off
    assert_equal [["after", "before", "rolled back"], []], [notes.sort, jobs]
    assert_equal [committed.provider_job_id], @log.string.scan(/job (\S+) of "default" is not retried/).flatten
  end

  test "rescue_from does not retry a job whose complete! has committed" do
    script do |order|
      Note.transaction do
        Note.create!(text: order) && queen.complete!
        raise IOError if order == "rolled back" && executions == 1
      end
      raise IOError if executions == 1
    end
    ["committed", "rolled back"].each { |order| RescuingJob.perform_later(order) }
    work_off
    assert_equal [["committed", "rolled back"], []], [notes.sort, jobs]
  end

  test "a job learns of its cancellation after complete! was rolled back" do
    seen = @seen
    script do
      Note.transaction { queen.complete! || raise(ActiveRecord::Rollback) }
      seen << :rolled_back
      sleep 0.01 until queen.cancelled?
      seen << :cancelled
    end
    id = ScriptJob.perform_later.provider_job_id
    with_heartbeats do
      start_worker
      next_seen
      # The first heartbeat that shows may have been sent before the rollback.
      ends = Set.new
      eventually { (ends << value("SELECT visible_at::text FROM queen.messages WHERE message_id = ?", id)).size > 2 }
      Queen.cancel_job("default", id)
      assert_equal :cancelled, next_seen
    end
  end

  test "a waiting retry holds the dedup_key" do
    script { retry_job(wait: 1.day) }
    ScriptJob.set(dedup_key: "a").perform_later
    work_off
    assert_predicate ScriptJob.set(dedup_key: "a").perform_later, :queen_duplicate?
  end

  test "a job that was cancelled while it ran gets no retry" do
    script do
      Queen.cancel_job("default", provider_job_id)
      retry_job(wait: 1.day)
    end
    ScriptJob.perform_later
    work_off
    assert_empty jobs
  end

  test "a job that was replaced while it ran gets no retry" do
    configure("default", keep_finished: "1 day")
    Queen.config.dedup_scope = :queue
    script do
      Queen.cancel_job("default", NoteJob.set(dedup_key: "a", on_duplicate: :replace).perform_later.provider_job_id)
      retry_job(wait: 1.day)
    end
    ScriptJob.set(dedup_key: "a").perform_later
    work_off(concurrency: 1, batch_size: 1)
    assert_equal %w[cancelled replaced], jobs.pluck("state").sort
  end

  test "discard_on discards" do
    configure("default", keep_finished: "1 day")
    script { raise ScriptJob::Obsolete }
    ScriptJob.perform_later
    work_off
    assert_equal ["completed"], jobs.pluck("state")
  end

  test "queen retries what nothing handles, 25 times unless an operator says otherwise" do
    configure("default", retry_delay: "1 hour")
    configure("strict", retry_delay: 0, max_delivery_attempts: 3)
    script { raise "broken" }
    %w[default strict].each { |queue| ScriptJob.set(queue:).perform_later }
    work_off(%w[default strict])
    assert_equal ["retrying", 1, 25], jobs.first.values_at("state", "attempts", "max_attempts")
    assert_equal ["dead", 3], jobs("strict").first.values_at("state", "attempts")
  end

  test "if a worker may not change a job for retry_on, queen retries it, and says why" do
    configure("default", retry_delay: "1 hour")
    script { raise ScriptJob::Flaky }
    ScriptJob.perform_later
    as_role(:consumer) { work_off }
    assert_equal ["retrying", 1, 25], jobs.first.values_at("state", "attempts", "max_attempts")
    assert_match(/permission denied.*ScriptJob::Flaky/, jobs.first["last_error"])
    assert_match "queen.grant_producer", @log.string
  end

  test "a job can retry, postpone and fail itself, past its own handlers" do
    script do |verdict|
      raise Queen::Retry.new("busy", delay: 3.hours) if verdict == "retry"
      raise Queen::Postpone.new("unpaid", delay: 1.hour) if verdict == "postpone"

      raise Queen::Fail, "hopeless"
    end
    ids = %w[retry postpone fail].map { |verdict| CatchAllJob.perform_later(verdict).provider_job_id }
    work_off
    found = ids.map { |id| Queen.get_job("default", id) }
    assert_equal([["retrying", 1, "Queen::Retry: busy"], ["scheduled", 0, "postponed: unpaid"],
                  ["dead", 1, "Queen::Fail: hopeless"]],
                 found.map { |job| [job["state"], job["attempts"], job["last_error"]&.lines&.first&.chomp] })
    assert value("SELECT run_at >= created_at + '3 hours' FROM queen.get_job('default', ?)", ids.first)
  end

  test "a class that fails to load is retried" do
    configure("default", retry_delay: "1 hour")
    Dir.mktmpdir do |directory|
      File.write("#{directory}/broken.rb", "class FailureTest::BrokenJob < AbsentBase; end")
      FailureTest.autoload(:BrokenJob, "#{directory}/broken.rb")
      Queen.enqueue("default", { job_class: "FailureTest::BrokenJob" })
      work_off
    end
    assert_match(/\Aretrying NameError.*AbsentBase/, jobs.first.values_at("state", "last_error").join(" "))
  end

  test "an unknown class is postponed, and what is no job becomes a dead letter" do
    [{ job_class: "NextReleaseJob" }, { job_class: "FailureTest::Trap" }, { job_class: 7 }, "job_class", nil, [],
     { job_class: "NoteJob", arguments: 1 }].each { |message| Queen.enqueue("default", message) }
    sql("SELECT queen.enqueue_bytes('default', '\\xff00')::text")
    Queen.enqueue("default", { job_class: "NoteJob", arguments: ["alive"] })
    work_off(concurrency: 1)
    assert_equal({ "scheduled" => 1, "dead" => 7 }, jobs.pluck("state").tally)
    assert_equal [0, "postponed: this worker does not know the job class NextReleaseJob"],
                 jobs.first.values_at("attempts", "last_error")
    assert_equal [["alive"], nil], [notes, Trap.sprung]
  end

  test "any error is recorded with its cause, whatever its bytes" do
    configure("default", max_delivery_attempts: 1)
    script do
      raise IOError, "a\0b\xFF\e[2J".b
    rescue IOError
      raise NotImplementedError, "é\0".encode("UTF-16LE")
    end
    ScriptJob.perform_later
    work_off
    assert_match(/\ANotImplementedError: é\\0\n.*^Caused by IOError: a\\0b\uFFFD/m, jobs.first["last_error"])
  end

  test "an error's message, which may query, is read where the job ran" do
    configure("default", max_delivery_attempts: 1)
    error = Class.new(StandardError) { def message = "#{Thread.current.name} #{Rails.application.executor.active?}" }
    script { raise error }
    ScriptJob.perform_later
    work_off(concurrency: 1)
    assert_match(/: queen-1 (?!false)\S/, jobs.first["last_error"].lines.first)
  end

  test "a job that exits or ends its thread fails alone" do
    configure("default", max_delivery_attempts: 1)
    script { |how| how == "exit" ? exit : Thread.exit }
    %w[exit thread].each { |how| ScriptJob.perform_later(how) }
    NoteJob.perform_later("alive")
    work_off(concurrency: 1)
    assert_equal [%w[dead dead], ["alive"]], [jobs.pluck("state"), notes]
  end

  if ActiveJob::Base.respond_to?(:enqueue_after_transaction_commit)
    test "the application's wait for the commit leaves queen's jobs in their transaction, unless their class asks" do
      usual = ActiveJob::Base.method(:enqueue_after_transaction_commit).super_method.call
      always = Rails::VERSION::MAJOR < 8 ? :always : true
      late = Class.new(NoteJob) { self.enqueue_after_transaction_commit = always }
      assert_equal always, late.enqueue_after_transaction_commit
      ActiveJob::Base.enqueue_after_transaction_commit = always
      script { executions < 2 ? raise(ScriptJob::Flaky) : Note.create!(text: queen.headers["retry_of"]) }
      id = Note.transaction { ScriptJob.perform_later.provider_job_id }
      work_off
      assert_equal [id], notes
      assert_equal always, Class.new(NoteJob) { self.queue_adapter = :inline }.enqueue_after_transaction_commit
    ensure
      ActiveJob::Base.enqueue_after_transaction_commit = usual
    end
  end

  if ActiveJob::Base.respond_to?(:after_discard)
    test "after_discard runs once, when the job is given up" do
      configure("default", retry_delay: 0, max_delivery_attempts: 3)
      seen = @seen
      script { |name| raise name.constantize }
      runs = { IOError => 3, Queen::Retry => 3, Queen::Fail => 1, ScriptJob::Flaky => 2, ScriptJob::Obsolete => 1 }
      runs.each_key { |error| ScriptJob.perform_later(error.name) }
      callback = proc do |job, error|
        seen << [error.class, job.queen.attempt * job.executions]
        raise "the callback is broken" if error.is_a?(Queen::Fail)
      end
      with_setting(ScriptJob, :after_discard_procs, [callback]) { work_off }
      assert_equal runs.tally, all_seen.tally
    end
  end

  if Rails.respond_to?(:error)
    test "the error reporter gets each kind of failure once, in its first attempt" do
      configure("default", retry_delay: "1 hour")
      script do |how|
        sleep if how == "sleep"
        how == "exit" ? Thread.exit : raise(how.constantize)
      end
      ScriptJob.set(time_limit: 0.01).perform_later("sleep")
      ScriptJob.set(max_attempts: 1).perform_later("Queen::Retry")
      %w[exit LoadError Queen::Retry].each { |how| ScriptJob.perform_later(how) }
      assert_equal %w[LoadError Queen::Error Queen::Retry Queen::TimeLimitExceeded],
                   tracked_errors { work_off }.map { |error| error.class.name }.sort
    end

    test "the error reporter gets failures, but no postponement" do
      configure("default", retry_delay: "1 hour")
      seen = @seen
      subscriber = Object.new
      subscriber.define_singleton_method(:report) { |error, **| seen << error.message }
      Rails.error.subscribe(subscriber)
      script { |broken| raise broken ? "broken" : Queen::Postpone.new(delay: 1.hour) }
      [true, false].each { |broken| ScriptJob.perform_later(broken) }
      work_off
      assert_equal ["broken"], all_seen
    ensure
      Rails.error.unsubscribe(subscriber)
    end
  end
end
