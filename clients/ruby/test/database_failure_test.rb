# frozen_string_literal: true

require "test_helper"

# Failures of the application's database in a job.
class DatabaseFailureTest < QueenTest
  class FrailNote < Note
    cattr_accessor :on_load
    after_find { on_load.call }
  end

  class TidyJob < ScriptJob
    discard_on ActiveJob::DeserializationError
    retry_on ActiveRecord::Deadlocked, wait: 1.hour
  end

  setup { configure("default", retry_delay: "1 hour") }

  test "a job whose record cannot be read is retried despite discard_on, and one whose record is gone is not" do
    note = FrailNote.create!
    script { nil }
    failures = [-> { sql("SELECT pg_terminate_backend(pg_backend_pid())") }, -> { sql("SELECT missing FROM notes") },
                -> { sql("SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(#{PATIENCE})") },
                -> { raise ActiveRecord::ConnectionTimeoutError }, -> { raise Errno::ECONNREFUSED }]
    failures.each do |failure|
      FrailNote.on_load = failure
      TidyJob.perform_later([{ note: }])
      work_off
    end
    TidyJob.perform_later(Note.create!.destroy!)
    Queen.enqueue("default", { job_class: TidyJob.name, arguments: [{ _aj_serialized: "String" }] })
    work_off
    assert_equal ["retrying"] * failures.size, jobs.pluck("state")
  end

  test "a job whose model this deployment lacks is retried despite discard_on" do
    gift = { _aj_globalid: "gid://#{GlobalID.app}/GiftNote/1" }
    Queen.enqueue("default", { job_class: TidyJob.name, arguments: [gift] })
    work_off
    assert_equal ["retrying"], jobs.pluck("state")
    assert_match "uninitialized constant GiftNote", jobs.first["last_error"]
  end

  test "retry_on applies to the failure that has kept a record from being read" do
    FrailNote.on_load = -> { raise ActiveRecord::Deadlocked }
    TidyJob.perform_later(FrailNote.create!)
    work_off
    assert_equal([1], jobs.map { _1["message"]["executions"] })
  end

  test "the errors of prepared statements behind a pooler are explained once, even if the job handles them" do
    slips = [->(raw) { raw.exec_prepared("missing") }, ->(raw) { 2.times { raw.prepare("twice", "SELECT") } },
             ->(raw) { raw.prepare("other", "SELECT") && raw.exec_prepared("other", [1]) }, ->(raw) { raw.exec("?") }]
    counts = slips.product([IOError, ScriptJob::Obsolete]).map do |slip, wrapper|
      script do
        PG.connect(dbname: "postgres", &slip)
      rescue PG::Error
        raise wrapper
      end
      Queen::Notice.instance_variable_get(:@given).clear
      @log.string = +""
      2.times { ScriptJob.perform_later }
      work_off
      @log.string.scan("set prepared_statements: false").size
    end
    assert_equal [1, 1, 1, 1, 1, 1, 0, 0], counts
  end
end
