# frozen_string_literal: true

require "test_helper"

class SettingsTest < QueenTest
  class SyncJob < NoteJob
    self.queue_name_prefix = "shop"
    queue_as :sync
  end

  class InvoiceJob < SyncJob; end

  test "a worker with nothing amiss warns of nothing" do
    Queen.config.queue_options = { gates: { rate_limit: 5 }, served_elsewhere: { rate_limit: 5 } }
    with_setting(SyncJob, :queen_defaults, { dedup_key: ->(key) { key } }) do
      2.times { [SyncJob, InvoiceJob].each { |job| job.perform_later(job.name) } }
      work_off(%w[default default2 shop_* orders chosen_by_set])
    end
    assert_empty @log.string.lines.grep_v(/worker (started|is stopping|stopped)/)
  end

  test "queue_options follow the queue_name_prefix" do
    Queen.config.queue_options = { sync: { max_in_flight_per_key: 1, rate_limit: 1 }, shop_sync: { rate_limit: 2 } }
    work_off(["shop_sync"])
    assert_equal({ "max_in_flight_per_key" => 1, "rate_limit" => 2 },
                 JSON.parse(value("SELECT declared::text FROM queen.describe_queues('shop_sync')")))
  end

  test "the worker names queues and settings that would have no effect" do
    Queen.config.queue_options = { snyc: { rate_limit: 1 } }
    Queen.config.recuring = {}
    with_setting(SyncJob, :priority, 10) do
      with_setting(InvoiceJob, :priority, 20) { work_off(["default,gates", "sync", "shop_sink"]) }
    end
    [/"default,gates": separate/, /"sync": .*"shop_sync"/, /names the queue "shop_sink"/, /queue_options has "snyc"/,
     /recuring is ignored/, /10 and 20 all count as low/].each { |warning| assert_match warning, @log.string }
  ensure
    InvoiceJob.priority = nil
  end

  test "the worker says if the application has another adapter" do
    with_setting(ActiveJob::Base, :queue_adapter, :inline) { work_off }
    assert_match "the adapter is inline", @log.string
  end

  test "an option of set that has no effect is named once" do
    2.times { NoteJob.set(delay: 5, on_duplicate: :replace, priority: "high").perform_later("x") }
    assert_equal [":delay", '"high"', "needs a dedup_key"], @log.string.scan(/:delay|"high"|needs a dedup_key/)
  end

  test "each class has its own dedup keys, unless it or the application chooses the queue as their scope" do
    duplicates = ->(key) { [SyncJob, InvoiceJob, InvoiceJob].map { |job| job.perform_later(key).queen_duplicate? } }
    with_setting(SyncJob, :queen_defaults, { dedup_key: ->(key) { key } }) do
      ["a", "b" * 255].each { |key| assert_equal [false, false, true], duplicates.call(key) }
      with_setting(Queen.config, :dedup_scope, :queue) { assert_equal [false, true, true], duplicates.call("c") }
      SyncJob.queen_options dedup_scope: :queue
      assert_equal [false, true, true], duplicates.call("d")
    end
    assert_empty @log.string
  end

  test "the defaults of 1.4 are accepted, and any others refused" do
    refusal = -> { assert_raises(Queen::SetupError) { Queen::Configuration.check }.message }
    ENV["QUEEN_DEFAULTS"] = "1.4"
    ["1.4", 1.4].each { |version| with_setting(Queen.config, :defaults, version) { Queen::Configuration.check } }
    with_setting(Queen.config, :defaults, "1.3") { assert_match(/defaults cannot be "1.3".*no longer/, refusal.call) }
    ENV["QUEEN_DEFAULTS"] = "1.3"
    assert_match "QUEEN_DEFAULTS cannot be", refusal.call
    assert_empty @log.string
  ensure
    ENV.delete("QUEEN_DEFAULTS")
  end

  test "a removed option of steps is refused" do
    names = %i[strict_steps save_failures reset_attempts stop_between_steps wake_on on_child_failure step_results]
    names.each do |name|
      assert_raises(ArgumentError) { SyncJob.queen_options(name => false) }
      Queen.config[name] = false
      assert_match "#{name} no longer exists", assert_raises(Queen::SetupError) { Queen::Configuration.check }.message
      Queen.config.delete(name)
    end
  end

  test "a job that is dropped as a duplicate of the job that enqueues it is named, with a way that works" do
    Queen.config.dedup_scope = :queue
    script { |wait| NoteJob.set(dedup_key: "pages", wait:).perform_later("next") }
    [0, nil].each do |wait|
      ScriptJob.set(dedup_key: "pages").perform_later(wait)
      work_off
      assert_equal [["next"], wait.nil?], [notes, @log.string.include?("set(wait: 0)")]
    end
  end

  test "a retry keeps the dedup key of its class" do
    script { retry_job(wait: 1.day, key: "new job") }
    ScriptJob.set(dedup_key: "a").perform_later
    work_off
    assert_predicate ScriptJob.set(dedup_key: "a").perform_later, :queen_duplicate?
  end
end
