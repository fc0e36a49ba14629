# frozen_string_literal: true

require "test_helper"

class EnqueueTest < QueenTest
  test "a dedup_window outlasts its job and its retry, and holds in a log that has none" do
    configure("orders", "log", dedup_window: 0)
    script { executions < 2 ? retry_job : Note.create!(text: "ran") }
    2.times do
      ScriptJob.set(dedup_key: "k", dedup_window: 1.day).perform_later
      Queen.push("orders", 1, dedup_key: "k", dedup_window: 1.day)
      work_off
    end
    assert_equal [["ran"], 1], [notes, value("SELECT count(*) FROM queen.list_messages('orders')")]
  end

  # The signatures would refuse these first.
  unless ENV.key?("RBS_TEST_TARGET")
    test "nil never means all" do
      id = NoteJob.perform_later("kept").provider_job_id
      assert_raises(ArgumentError) { Queen.cancel_job("default", nil) }
      assert_raises(Queen::EncodeError) { Queen.cancel_job(nil, id) }
      assert_raises(Queen::EncodeError) { Queen.forget_failure("default", id, nil) }
      assert_raises(Queen::EncodeError) { Queen.signal_by_key(nil, "key", :go) }
    end
  end

  test "a list is complete" do
    first = Queen.enqueue_flow do |flow|
      flow.add_message("plain", 0).tap { |needs| 1001.times { flow.add_message("plain", _1, needs: [needs]) } }
    end
    assert_equal 1001, Queen.list_steps("plain", first.provider_job_id).size
  end

  class InvoiceJob < ActiveJob::Base
    queen_options key: ->(account, **) { "account-#{account}" }, dedup_key: ->(_, month:) { month }, max_attempts: 3

    def perform(account, month:); end
  end

  class ArchiveRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  test "a job commits and rolls back with the data" do
    Note.transaction do
      NoteJob.perform_later("kept")
      assert_equal 1, jobs.size
      assert_empty(Thread.new { sql("SELECT * FROM queen.describe_queues()") }.value)
    end
    Note.transaction do
      NoteJob.perform_later("dropped")
      raise ActiveRecord::Rollback
    end
    assert_equal([["kept"]], jobs.map { |job| job["message"]["arguments"] })
  end

  test "provider_job_id finds and cancels the job" do
    id = NoteJob.perform_later("x").provider_job_id
    assert_equal "ready", Queen.get_job("default", id)["state"]
    assert_equal "cancelled", Queen.cancel_job("default", id)
    assert_nil Queen.get_job("default", id)
  end

  test "wait and wait_until schedule the job" do
    time = Time.utc(2035, 1, 2, 3, 4, 5.25r)
    later = NoteJob.set(wait_until: time).perform_later("x")
    assert_equal time, Time.iso8601(Queen.get_job("default", later.provider_job_id)["run_at"])
    NoteJob.set(wait: 1.day).perform_later("x")
    assert_equal %w[scheduled scheduled], jobs.pluck("state")
  end

  test "negative priorities are high and positive ones low" do
    ids = [-5, nil, 0, 10].map { |priority| NoteJob.set(priority:).perform_later("x").provider_job_id }
    assert_equal(%w[high medium medium low], ids.map { |id| Queen.get_job("default", id)["priority"] })
  end

  test "medium_priorities moves the limits between the priorities" do
    Queen.config.medium_priorities = 10...20
    ids = [9, nil, 10, 20].map { |priority| NoteJob.set(priority:).perform_later("x").provider_job_id }
    assert_equal(%w[high medium medium low], ids.map { |id| Queen.get_job("default", id)["priority"] })
  end

  test "many jobs go to their queues in one statement" do
    batch = Array.new(30) { |number| NoteJob.new(number).tap { |job| job.queue_name = "queue_#{-number % 3}" } }
    batch.last.scheduled_at = Time.utc(2035)
    statements = 0
    ActiveSupport::Notifications.subscribed(->(*, event) { statements += 1 if event[:name] == "Queen" }, /\Asql/) do
      ActiveJob.try(:perform_all_later, batch) { nil }
      NoteJob.queue_adapter.enqueue_all(batch) unless ActiveJob.respond_to?(:perform_all_later)
    end
    assert_equal 1, statements
    stored = batch.map { |job| Queen.get_job(job.queue_name, job.provider_job_id) }
    assert_equal(batch.map(&:arguments), stored.map { |job| job["message"]["arguments"] })
    assert_equal "scheduled", stored.last["state"]
  end

  test "the options of a class see the arguments, and set overrides them" do
    first = InvoiceJob.perform_later(7, month: "May")
    twin = InvoiceJob.perform_later(8, month: "May")
    InvoiceJob.set(key: "vip", headers: { source: "api" }, ttl: 1.hour).perform_later(9, month: "June")
    assert_equal [false, true], [first, twin].map(&:queen_duplicate?)
    assert_equal first.provider_job_id, twin.provider_job_id
    assert_equal([["account-7", 3], ["vip", 3]], jobs.map { |job| job.values_at("key", "max_attempts") })
    assert_equal "api", jobs.last["headers"]["source"]
    assert_equal 3600, Time.iso8601(jobs.last["expires_at"]) - Time.iso8601(jobs.last["enqueued_at"])
  end

  test "on_duplicate replaces the earlier job" do
    %w[old new].each { |text| NoteJob.set(dedup_key: "a", on_duplicate: :replace).perform_later(text) }
    assert_equal([["new"]], jobs.map { |job| job["message"]["arguments"] })
  end

  test "the query cache swallows no call" do
    Note.cache { 2.times { Queen.enqueue("mail", { to: "ada" }) } }
    assert_equal [{ "to" => "ada" }] * 2, jobs("mail").pluck("message")
  end

  test "a job goes to the writer while the caller reads from a replica" do
    ActiveRecord::Base.connected_to(role: :reading) { NoteJob.perform_later("x") }
    assert_equal 1, jobs.size
  end

  test "connection_class chooses the transaction" do
    ArchiveRecord.establish_connection(ActiveRecord::Base.connection_db_config.configuration_hash)
    Queen.config.connection_class = "EnqueueTest::ArchiveRecord"
    NoteJob.perform_later("kept")
    ArchiveRecord.transaction do
      NoteJob.perform_later("dropped")
      raise ActiveRecord::Rollback
    end
    assert_equal 1, jobs.size
  ensure
    ArchiveRecord.remove_connection
  end

  test "no statement is prepared, whether or not the application prepares its own" do
    [true, false].each do |prepared_statements|
      connected_with(prepared_statements:) do
        NoteJob.perform_later("x")
        assert_empty sql("SELECT statement FROM pg_prepared_statements")
      end
    end
    assert_equal 2, jobs.size
  end

  test "what cannot be encoded raises before it harms the transaction" do
    Note.transaction do
      assert_raises(Queen::EncodeError) { NoteJob.perform_later("\xFF") }
      assert_raises(Queen::EncodeError) { NoteJob.set(key: "").perform_later("x") }
      assert_raises(Queen::EncodeError) { NoteJob.set(headers: { a: "\0" }).perform_later("x") }
      assert_raises(Queen::EncodeError) { Queen.push("orders", ["\0"]) }
      assert_raises(Queen::EncodeError) { Queen.push("orders", ["\xFF"]) }
      assert_raises(Queen::EncodeError) { Queen.push("orders", 1, partition: "\xFF".b) }
      assert_raises(Queen::EncodeError) { Queen.enqueue("mail", [Float::NAN]) }
      assert_raises(ArgumentError) { Queen.get_job("default", NoteJob.new.job_id) }
      assert_raises(ArgumentError) { Queen.cancel_job("default", "") }
      assert_raises(ArgumentError) { NoteJob.set(on_duplicate: :keep).perform_later("x") }
      Note.create!(text: "alive")
    end
    assert_equal ["alive"], notes
  end

  test "a producer may enqueue, and another role is told what to ask for" do
    as_role(:producer) { NoteJob.perform_later("x") }
    error = as_role(:consumer) { assert_raises(Queen::SetupError) { NoteJob.perform_later("x") } }
    assert_match "queen.grant_producer", error.message
    assert_equal 1, jobs.size
  end

  test "a missing extension or function is named with its remedy" do
    connected_with(database: "postgres") do
      assert_match "CREATE EXTENSION queen", assert_raises(Queen::SetupError) { NoteJob.perform_later("x") }.message
      assert_match "CREATE EXTENSION queen", assert_raises(Queen::SetupError) { work_off }.message
    end
    Note.transaction do
      sql("ALTER FUNCTION queen.enqueue_array RENAME TO missing")
      assert_match "ALTER EXTENSION", assert_raises(Queen::SetupError) { NoteJob.perform_later("x") }.message
      raise ActiveRecord::Rollback
    end
  end
end
