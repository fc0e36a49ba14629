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

  test "classes share dedup keys with a warning, unless they have a dedup_scope" do
    duplicates = ->(key) { [SyncJob, InvoiceJob, InvoiceJob].map { |job| job.perform_later(key).queen_duplicate? } }
    with_setting(SyncJob, :queen_defaults, { dedup_key: ->(key) { key } }) do
      assert_equal [false, true, true], duplicates.call("a")
      assert_match(/InvoiceJob and .*SyncJob share their dedup keys/, @log.string)
      Queen.config.dedup_scope = :class
      ["b", "c" * 255].each { |key| assert_equal [false, false, true], duplicates.call(key) }
      SyncJob.queen_options dedup_scope: :queue
      assert_equal [false, true, true], duplicates.call("d")
    end
  end

  test "the defaults of 1.4 give each class its own dedup keys, unless a setting says otherwise" do
    shared = ->(key) { [SyncJob, InvoiceJob].map { _1.set(dedup_key: key).perform_later("x") }.last.queen_duplicate? }
    with_setting(Queen.config, :defaults, 1.4) { refute shared.call("a") }
    ENV["QUEEN_DEFAULTS"] = "1.4"
    refute shared.call("b")
    with_setting(Queen.config, :defaults, "1.3") { assert shared.call("c") }
    with_setting(Queen.config, :dedup_scope, :queue) { assert shared.call("d") }
    ENV["QUEEN_DEFAULTS"] = "1.5"
    assert_match "QUEEN_DEFAULTS must be", assert_raises(Queen::SetupError) { Queen::Configuration.check }.message
  ensure
    ENV.delete("QUEEN_DEFAULTS")
  end

  test "a producer warns of a key that another process has given to another class" do
    SyncJob.set(dedup_key: "a").perform_later("x")
    forget_dedup_keys
    as_role("producer") { InvoiceJob.set(dedup_key: "a").perform_later("x") }
    assert_match "share their dedup keys", @log.string
  end

  test "a job that is dropped as a duplicate of the job that enqueues it is named, with a way that works" do
    script { |wait| NoteJob.set(dedup_key: "pages", wait:).perform_later("next") }
    [0, nil].each do |wait|
      ScriptJob.set(dedup_key: "pages").perform_later(wait)
      work_off
      assert_equal [["next"], wait.nil?], [notes, @log.string.include?("set(wait: 0)")]
    end
  end

  test "a retry keeps the dedup key of its class" do
    Queen.config.dedup_scope = :class
    script { retry_job(wait: 1.day, key: "new job") }
    ScriptJob.set(dedup_key: "a").perform_later
    work_off
    assert_predicate ScriptJob.set(dedup_key: "a").perform_later, :queen_duplicate?
  end
end
