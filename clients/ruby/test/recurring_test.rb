# frozen_string_literal: true

require "test_helper"

class RecurringTest < QueenTest
  test "each run of a rule is a job with an id of its own" do
    seen = @seen
    script { |report, pages:| seen << [report, pages, job_id] }
    Queen.config.recurring = { yearly: { class: "ScriptJob", cron: "@yearly", args: [:sales, { pages: 2 }] } }
    work_off
    ids = Array.new(2) do
      id = jobs.first["message_id"]
      sql("SELECT queen.run_job('default', ?)", id)
      work_off
      eventually { jobs.pluck("message_id").excluding(id).any? }
      id
    end
    assert_equal(ids.map { |id| [:sales, 2, id] }, all_seen)
  end

  test "a run's retry does not expire while it waits" do
    script { retry_job(wait: 1.day) }
    Queen.config.recurring = { yearly: { class: "ScriptJob", cron: "@yearly", ttl: 1.hour } }
    work_off
    id = jobs.first["message_id"]
    sql("SELECT queen.run_job('default', ?)", id)
    work_off
    assert_equal [["retrying", true]],
                 sql("SELECT state, expires_at = run_at + '1 hour' FROM queen.get_job('default', ?)", id)
  end

  test "rules follow the configuration, and those of others stay" do
    sql("SELECT FROM queen.declare_cron('default', 'theirs', '@yearly', '1', options => '{\"priority\": \"low\"}')")
    rule = { class: "NoteJob", cron: "@yearly", args: "x" }
    Queen.config.recurring = { kept: rule.merge(priority: -1, skip_while: :waiting), removed: rule }
    as_role(:producer, :consumer) { work_off }
    Queen.config.recurring.delete(:removed)
    as_role(:producer, :consumer) { work_off }
    as_role(:consumer) { work_off }
    assert_match 'cannot declare the cron rule "rails:kept"', @log.string
    Queen.config.recurring = nil
    work_off
    assert_equal [["rails:kept", "Europe/Berlin", "high", "waiting"], ["theirs", "UTC", "low", nil]], sql(<<~SQL)
      SELECT timer_key, timezone, options ->> 'priority', options ->> 'skip_while' FROM queen.list_cron_rules('default')
    SQL
  end

  test "a worker of the previous release leaves a new rule alone" do
    Queen.config.discovery_interval = 0.05
    Queen.config.recurring = {}
    NoteJob.perform_later("started")
    start_worker(%w[default bill*])
    eventually { notes.any? }
    Queen.config.recurring = { invoices: { class: "NoteJob", cron: "@yearly", queue: "billing" } }
    newer = Queen::Worker.new(queues: ["default"])
    thread = Thread.new { newer.run }
    eventually { value("SELECT 1 FROM queen.list_cron_rules('billing')") }
    NoteJob.set(queue: "billing").perform_later("found")
    eventually { notes.many? }
    assert_equal "rails:invoices", value("SELECT timer_key FROM queen.list_cron_rules('billing')")
  ensure
    newer&.stop
    thread&.join
  end

  test "a faulty rule is named when the worker starts" do
    [{ class: "NoteJob", cron: "sometimes" }, { class: "Note", cron: "@daily" }, { class: "NoteJob" }].each do |rule|
      Queen.config.recurring = { nightly: rule }
      assert_match "config.queen.recurring, nightly", assert_raises(Queen::SetupError) { work_off }.message
    end
  end
end
