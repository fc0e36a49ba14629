# frozen_string_literal: true

require "test_helper"

unless defined?(ActiveJob::Continuable)
  puts "ok ruby: continuations # SKIP not available: Rails 8.1"
  return
end

class ContinuationTest < QueenTest
  class ImportJob < ScriptJob
    include ActiveJob::Continuable
    self.resume_options = { wait: 0 }
    self.max_resumptions = 2
  end

  class CountingJob < ImportJob
    attr_accessor :own

    respond_to?(:attribute) ? attribute(:total, :integer) : alias_attribute(:total, :own) # from Rails 8.2 on

    def serialize = super.merge("own" => own)
    def deserialize(data) = super.tap { self.own = data["own"] }
  end

  setup { configure("default", retry_delay: "1 hour", keep_finished: "1 day") }

  test "verdicts hold after a step has advanced, and the progress is kept" do
    errors = [Queen::Fail.new, Queen::Postpone.new(delay: 1.hour), Queen::Retry.new, Queen::TimeLimitExceeded.new]
    script do |number|
      step(:pages, start: 0) do |pages|
        Note.create!(text: pages.cursor)
        pages.advance!
        raise errors[number] if pages.cursor == 1
      end
    end
    ids = errors.each_index.map { |number| ImportJob.perform_later(number).provider_job_id }
    work_off
    assert_equal(%w[dead scheduled retrying retrying], ids.map { |id| Queen.get_job("default", id)["state"] })
    ids.drop(1).each { |id| sql("SELECT queen.run_job('default', ?)", id) }
    work_off
    assert_equal %w[0 0 0 0 1 1 1], notes
  end

  test "a pause is no failure, and max_resumptions ends the job" do
    script { |count| count.times { |n| step(:"step#{n}", isolated: true) { Note.create!(text: count) } } }
    [3, 9].each { |count| ImportJob.perform_later(count) }
    work_off
    assert_equal [["completed", 1], ["dead", 1]], jobs.pluck("state", "attempts").sort
    assert_equal({ "3" => 3, "9" => 3 }, notes.tally)
  end

  test "a wait keeps the progress, and is no resumption" do
    script do
      3.times do |number|
        step(:"work#{number}") { Note.create!(text: number) }
        number == 1 ? step(:wait) { queen.wait_for(number) } : queen.wait_for(number)
      end
    end
    id = ImportJob.perform_later.provider_job_id
    3.times do |number|
      work_off
      assert_equal [number + 1, "signalled"], [notes.size, Queen.signal_job("default", id, number)]
    end
    work_off
    assert_equal [%w[0 1 2], "completed"], [notes, jobs.first["state"]]
  end

  test "attributes and a class's own state outlast a wait and a postponement" do
    script do
      step(:count) { self.total = self.own = 1 }
      queen.wait_for(:go)
      step(:add) { self.total = self.own = total + own }
      raise Queen::Postpone.new(delay: 0) if continuation.advanced?

      Note.create!(text: "#{total} #{own}")
    end
    id = CountingJob.perform_later.provider_job_id
    work_off
    Queen.signal_job("default", id, :go)
    2.times { work_off }
    assert_equal ["2 2"], notes
  end

  test "a continuation keeps its progress when it stops between queen's steps" do
    script do
      step(:first) { Note.create!(text: "first") }
      step(:second) do
        queen.step(:a) { queen.lease.stop }
        queen.step(:b) { Note.create!(text: "b") }
      end
    end
    ImportJob.perform_later
    2.times { work_off }
    assert_equal [%w[first b], "completed"], [notes, jobs.first["state"]]
  end

  test "a continuation cannot wait for a name again" do
    script { %i[first second].each { |name| step(name) { queen.wait_for(:go) } } }
    Queen.signal_job("default", ImportJob.perform_later.provider_job_id, :go)
    work_off
    assert_match(/dead.*use another name/, jobs.first.values_at("state", "last_error").join)
  end

  test "the error after which a job resumes is recorded and reported" do
    script do
      step(:first) { nil }
      step(:second) { raise IOError, "no luck" if resumptions.zero? }
    end
    ImportJob.perform_later
    assert_equal [IOError], tracked_errors { work_off }.map(&:class)
    assert_equal ["completed", "IOError: no luck"], [jobs.first["state"], jobs.first["headers"]["last_error"]]
  end
end
