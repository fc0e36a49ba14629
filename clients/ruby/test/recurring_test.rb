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

  test "a worker deletes only the rules of its application, and adopts those of 1.4" do
    configure("default")
    sql("SELECT FROM queen.declare_cron('default', 'rails:old', '@yearly', '1', headers => '{\"recurring\": true}')")
    left = [["mail", :digest], [nil, :old], [nil, :report]].map do |application, name|
      Queen.config.merge!(application:, recurring: { name => { class: "NoteJob", cron: "@yearly", args: "x" } })
      work_off
      sql("SELECT substr(timer_key, 7) FROM queen.list_cron_rules('default') ORDER BY 1").flatten
    end
    assert_equal [%w[digest old], %w[digest old], %w[digest report]], left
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

  test "a run is dropped while a job has its class's dedup_key" do
    Queen.config.recurring = { often: { class: "NoteJob", cron: "@every 1s", queue: "slow", args: "x" } }
    with_setting(NoteJob, :queen_defaults, { dedup_key: ->(text) { text } }) do
      id = NoteJob.set(queue: "slow").perform_later("x").provider_job_id
      work_off
      first = value("SELECT next_at FROM queen.list_cron_rules('slow')")
      eventually { value("SELECT next_at FROM queen.list_cron_rules('slow')")&.>(first) }
      assert_equal [id], jobs("slow", "ready").pluck("message_id")
    end
  end

  # Debian 12 has Fugit, and Debian 13 does not.
  if Gem::Specification.find_all_by_name("fugit").any?
    test "the schedules of other adapters are due when Fugit says" do
      texts = ["every day at 5pm", "every 15 minutes", "every weekday at 9:30 in America/New_York", "@noon",
               "0 30 2 * * *", "0 5 * * * Asia/Tokyo", "0 5 * * * +02:00", "5/20 22-2 * * fri-mon", "0 24 13 * fri",
               "0 0 L * *", "0 0 1,last 2 *", "0 9 * * tue#2", "0 9 * * fri#-1", "0 9 * * 7#5"]
      Queen.config.recurring = texts.index_with { |schedule| { class: "NoteJob", schedule:, queue: "slow" } }
      before = Time.current
      work_off
      rules = sql("SELECT substr(timer_key, 7), next_at FROM queen.list_cron_rules('slow')").to_h
      texts.each do |text|
        due = [before, Time.current].map { |time| Fugit.parse(text).next_time(time).to_i }
        assert_includes due, rules.fetch(text).to_i, text
      end
    end

    test "a schedule becomes an interval or several rules, or is refused, rather than changed" do
      { "every 30 seconds" => ["@every 30s"], "*/10 * * * * *" => ["@every 10s"], "every 90 minutes" => ["@every 90m"],
        "every day at 9:15 and 17:30" => ["15 9 * * *", "30 17 * * *"], "0 0 */2 * fri-sun" => ["0 0 */2 * fri-sun"] }
        .each { |text, rules| assert_equal rules, Queen::Worker::Schedule.read(text).map(&:first) }
      ["0 9 * * mon%2", "30 0 9 * * *", "0 0 -2 * *", "0 0 13 * 5&", "2035-01-01", ""].each do |text|
        assert_raises(ArgumentError, text) { Queen::Worker::Schedule.read(text) }
      end
    end
  else
    test "a schedule that needs Fugit says so" do
      Queen.config.recurring = { nightly: { class: "NoteJob", schedule: "every day at 5pm" } }
      assert_match 'add gem "fugit"', assert_raises(Queen::SetupError) { work_off }.message
    end
  end

  test "a faulty rule is named when the worker starts" do
    [{ class: "NoteJob", cron: "sometimes" }, { class: "Note", cron: "@daily" }, { class: "NoteJob" }].each do |rule|
      Queen.config.recurring = { nightly: rule }
      assert_match "config.queen.recurring, nightly", assert_raises(Queen::SetupError) { work_off }.message
    end
  end
end
