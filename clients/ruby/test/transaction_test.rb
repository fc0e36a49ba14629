# frozen_string_literal: true

require "test_helper"

class TransactionTest < QueenTest
  # A second pool on queen's database.
  class Twin < ActiveRecord::Base
    self.table_name = "notes"
    attr_accessor :then_do

    after_commit { then_do&.call }
  end

  # A pool on another database.
  class Foreign < ActiveRecord::Base
    self.abstract_class = true
  end

  SETTINGS = ActiveRecord::Base.connection_db_config.configuration_hash

  setup do
    Twin.establish_connection(SETTINGS.merge(host: ENV.fetch("PGHOST")))
    Foreign.establish_connection(SETTINGS.merge(database: "postgres"))
    configure("default", retry_delay: "1 hour")
  end

  teardown { [Twin, Foreign].each(&:remove_connection) }

  test "a cancellation in another database's transaction takes effect at once, with a warning" do
    id = NoteJob.perform_later("x").provider_job_id
    rolled_back(Foreign) { Queen.cancel_job("default", id) }
    assert_nil Queen.get_job("default", id)
    assert_match "may outlast a rollback", @log.string
  end

  test "any pool of queen's database counts, also beside another database's transaction" do
    configure("orders", "log")
    [Note, Twin].each do |model|
      Foreign.transaction { rolled_back(model) { send_all } }
      rolled_back(model) { Foreign.transaction { send_all } }
    end
    [Note, Twin].permutation { |outer, inner| rolled_back(outer) { inner.transaction { send_all } } }
    assert_equal 0, sent
  end

  test "after complete!, only that commit completes the job, unless the job is discarded" do
    script do |how|
      Note.transaction { queen.complete! || raise(how == "discarded" ? ScriptJob::Obsolete : ActiveRecord::Rollback) }
    end
    ["rolled back", "discarded"].each { ScriptJob.perform_later(_1) }
    work_off
    assert_equal [["rolled back"], ["retrying"]], [arguments, jobs.pluck("state")]
    assert_match "did not commit", jobs.first["last_error"]
  end

  test "a read-only pool's transaction has no data to wait for" do
    Twin.establish_connection(SETTINGS.merge(variables: { default_transaction_read_only: "on" }))
    rolled_back(Twin) { NoteJob.perform_later("x") }
    assert_equal [["x"], ""], [arguments, @log.string]
  end

  test "every way of sending commits and rolls back with a transaction of any pool" do
    configure("orders", "log")
    [Twin, Foreign].each do |model|
      assert_no_difference(-> { sent }) { rolled_back(model) { send_all } }
      assert_difference(-> { sent }, 6) do
        model.transaction do
          assert_no_difference(-> { sent }) { send_all }
          rolled_back(model) { send_all }
        end
      end
    end
    assert_empty @log.string
  end

  test "a second pool's transaction holds the job itself, sees it, and takes a cancellation back" do
    id = Twin.transaction do
      NoteJob.perform_later("x").provider_job_id.tap { assert_equal "ready", Queen.get_job("default", _1)["state"] }
    end
    rolled_back(Twin) { assert_equal "cancelled", Queen.cancel_job("default", id) }
    assert_equal [[id], ""], [jobs.pluck("message_id"), @log.string]
  end

  test "with several transactions, a job exists only when all have committed" do
    [Note, Twin, Foreign].permutation(2) do |outer, inner|
      rolled_back(outer) { inner.transaction { NoteJob.perform_later("outer") } }
      job = outer.transaction do
        rolled_back(inner) { NoteJob.perform_later("inner") }
        inner.transaction { rolled_back(outer) { NoteJob.perform_later("savepoint") } }
        rolled_back(outer) { inner.transaction { NoteJob.perform_later("outer savepoint") } }
        inner.transaction { outer.transaction(requires_new: true) { NoteJob.perform_later("kept") } }
             .tap { assert_empty Thread.new { jobs }.value }
      end
      assert_equal [job.provider_job_id], jobs.pluck("message_id")
      Queen.cancel_job("default", job.provider_job_id)
    end
  end

  test "a shard's transaction counts, also from a replica's role, and a replica's does not" do
    handler = ActiveRecord::Base.connection_handler
    handler.establish_connection(SETTINGS.merge(database: "postgres"), shard: :two)
    Foreign.establish_connection(SETTINGS.merge(replica: true))
    ActiveRecord::Base.connected_to(role: :writing, shard: :two) do
      rolled_back(Note) { ActiveRecord::Base.connected_to(role: :reading) { NoteJob.perform_later("dropped") } }
      Note.transaction { NoteJob.perform_later("shard") }
    end
    rolled_back(Foreign) { NoteJob.perform_later("replica") }
    assert_equal %w[shard replica], arguments
  ensure
    handler.remove_connection_pool("ActiveRecord::Base", shard: :two)
  end

  test "a pool whose role may not enqueue is waited for" do
    as_role do
      Twin.establish_connection(ActiveRecord::Base.connection_db_config.configuration_hash)
      connected_with(username: nil) do
        rolled_back(Twin) { NoteJob.perform_later("dropped") }
        Twin.transaction { NoteJob.perform_later("kept") }
      end
    end
    assert_equal ["kept"], arguments
  end

  test "what has waited is sent as it was, before after_commit, and despite the errors of others" do
    Twin.establish_connection(SETTINGS.merge(variables: { "queen.tenant" => SecureRandom.uuid }))
    assert_raises(IOError) do
      Twin.transaction do
        Twin.create!(then_do: -> { NoteJob.perform_later("second") && raise(IOError) })
        (+"first").tap { NoteJob.perform_later(_1) }.clear
      end
    end
    assert_raises(ActiveRecord::RecordNotUnique) do
      Foreign.transaction { %w[a a a b].each { NoteJob.set(dedup_key: _1, on_duplicate: :error).perform_later(_1) } }
    end
    assert_equal %w[first second a b], arguments
  end

  test "an outage of queen's database raises before the other one commits" do
    connected_with(database: "missing") do
      Foreign.transaction { assert_raises(ActiveRecord::ActiveRecordError) { NoteJob.perform_later("x") } }
    end
  end

  test "other_transactions can refuse to wait, or ignore the other pools" do
    Queen.config.other_transactions = :raise
    id = Twin.transaction { NoteJob.perform_later("joined").provider_job_id }
    Foreign.transaction do
      assert_raises(Queen::TransactionError) { NoteJob.perform_later("refused") }
      assert_raises(Queen::TransactionError) { Queen.cancel_job("default", id) }
    end
    Queen.config.other_transactions = :ignore
    rolled_back(Foreign) { NoteJob.perform_later("at once") }
    assert_equal ["joined", "at once"], arguments
  end

  test "complete! rolls back with a second pool, and refuses another database" do
    script do |how|
      (how == "foreign" ? Foreign : Twin).transaction do
        queen.complete!
        raise IOError if how == "rolled back"
      end
      raise "after the commit"
    end
    ["committed", "rolled back", "foreign"].each { |how| ScriptJob.perform_later(how) }
    work_off
    assert_equal %w[IOError Queen::TransactionError], jobs.map { |job| job["last_error"][/\A\S+(?=:)/] }.sort
  end

  private

  def rolled_back(model)
    model.transaction(requires_new: true) do
      yield
      raise ActiveRecord::Rollback
    end
  end

  def send_all
    NoteJob.perform_later("now")
    NoteJob.set(wait: 1.day).perform_later("later")
    batch = [NoteJob.new("bulk")]
    ActiveJob.try(:perform_all_later, batch)
    NoteJob.queue_adapter.enqueue_all(batch) unless ActiveJob.respond_to?(:perform_all_later)
    GreetingMailer.with(to: "ada@example.com").hello("Ada").deliver_later
    Queen.enqueue("default", {})
    Queen.push("orders", {})
  end

  def sent = jobs.size + value("SELECT count(*) FROM queen.list_messages('orders')")
  def arguments = jobs.map { |job| job["message"]["arguments"].first }
end

class TransactionalTestTest < ActiveSupport::TestCase
  include ActiveRecord::TestFixtures
  include Queen::TestHelper

  Twin = TransactionTest::Twin

  def before_setup
    Twin.establish_connection(TransactionTest::SETTINGS)
    super
  end

  def after_teardown
    super
    Twin.remove_connection
  end

  test "the helpers see the jobs of a second pool, and its rollbacks" do
    ScriptJob.script = -> { Twin.transaction { queen.complete! } }
    assert ScriptJob.perform_later.provider_job_id
    Twin.transaction { ScriptJob.perform_later }
    Twin.transaction { ScriptJob.perform_later && raise(ActiveRecord::Rollback) }
    assert_equal [2, []], [perform_queen_jobs, queen_jobs]
  end
end
