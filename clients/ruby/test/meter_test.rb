# frozen_string_literal: true

require "test_helper"

# The progress and the run time that a worker reports.
class MeterTest < QueenTest
  # Shows the reports to the test.
  module Spy
    mattr_accessor :reports

    private

    def ascii(reports) = super.tap { Spy.reports&.concat(reports.to_a) }
  end
  Queen::Worker::Protocol.prepend(Spy)

  setup do
    configure("default", visibility_timeout: "1 hour", keep_finished: "1 hour")
    Spy.reports = []
  end

  teardown { Spy.reports = nil }

  test "a heartbeat brings the last progress to the sender" do
    orders = Thread::Queue.new
    script { orders.pop&.each { |values| queen.progress(*values) } until orders.closed? }
    id = ScriptJob.perform_later.provider_job_id
    assert_nil progress_of(id)
    with_interval(0.02) do
      start_worker
      { (1..100).map { [_1, 200, "rows"] } => [100, 200, "rows"], [[1/2r]] => [0.5, nil, nil],
        [[1, nil, "<b>\0\xFF\"#{'👑' * 1000}".b]] => [1, nil, "<b>\uFFFD\uFFFD\"#{'👑' * 194}"],
        [[2, nil, "é".encode("UTF-16LE")]] => [2, nil, "é"] }.each do |calls, expected|
        orders << calls
        eventually { progress_of(id)&.values_at("done", "total", "text") == expected }
      end
    end
    assert_kind_of Time, progress_of(id)["at"]
  ensure
    orders.close
  end

  test "a progress is sent once, however many heartbeats follow" do
    script do
      queen.progress(1, 2) || sleep(0.005) until Spy.reports.drop_while { !_1[:progress] }.size > 4
    end
    ScriptJob.perform_later
    with_interval(0) { with_heartbeats { work_off } }
    assert_equal ['{"done":1.0,"total":2.0}'], Spy.reports.filter_map { _1[:progress] }
  end

  test "a job that ends within the interval sends no progress" do
    script { queen.progress(Spy.reports.size) || sleep(0.005) until Spy.reports.size > 3 }
    ScriptJob.perform_later
    with_interval(3600) { with_heartbeats { work_off } }
    assert_empty(Spy.reports.filter_map { _1[:progress] })
  end

  test "a bad progress raises at the call, also without a worker, where a good one does nothing" do
    delivery = ScriptJob.new.queen
    [[Float::NAN], [-1], [Float::INFINITY], [1i], [1, 10**19]].each do |bad|
      assert_raises(ArgumentError) { delivery.progress(*bad) }
    end
    # The signatures would refuse these first.
    [[nil, nil, nil], ["1", nil, nil], [1, "rows", nil], [1, 2, 3]].each do |bad|
      assert_raises(ArgumentError) { Queen::Progress.check(*bad) }
    end
    assert_nil delivery.progress(1, 2, "rows")
  end

  test "get_job copes with any header queen_progress" do
    read = ->(header) { progress_of(Queen.enqueue("default", 1, headers: { queen_progress: header })) }
    [nil, "text", [1], {}, { at: "now" }, { at: 1e17 }].each { |header| assert_nil read.call(header) }
    assert_equal({ "done" => nil, "total" => nil, "text" => nil, "at" => Time.at(0) },
                 read.call({ at: 0, done: "1", total: -1, text: {} }))
  end

  test "the run of a job that has waited for a slot starts with its handler" do
    second, first_end = run_behind_another
    assert_operator Time.iso8601(second["started_at"]), :>=, first_end
  end

  private

  def progress_of(id) = Queen.get_job("default", id).fetch("progress")
  def with_interval(seconds, &) = with_setting(Queen::Worker::Meter, :interval, seconds, &)

  # Returns the second job, and a time at which the first still ran.
  def run_behind_another
    seen = @seen
    id = [true, false].map { ScriptJob.perform_later(_1) }.last.provider_job_id
    script do |first|
      queen.progress(1)
      next unless first

      sleep 0.05 until Spy.reports.count { _1[:id] == id } >= 3
      seen << Note.connection.select_value("SELECT clock_timestamp()")
    end
    with_interval(0) { with_heartbeats { work_off(concurrency: 1, batch_size: 2) } }
    [Queen.get_job("default", id).tap { assert_equal "completed", _1["state"] }, next_seen]
  end
end
