# frozen_string_literal: true

require "step_testing"

# Replays under changed code, and those that go another way.
class StepWayTest < QueenTest
  include StepTesting

  test "had_passed? tells the jobs that were past its line from the others, and never changes its answer" do
    script { |_| queen.wait_for(:paid) && noted(:charge) && queen.wait_for(:approval) }
    early, late = %w[early late].map { ScriptJob.perform_later(_1).provider_job_id }
    Queen.signal_job("default", late, :paid)
    replay
    seen = @seen
    script do |name|
      queen.wait_for(:paid) && noted(:charge)
      2.times { seen << [name, queen.had_passed?(:charge)] }
      queen.wait_for(:approval) && queen.sleep_for(:nap, 1.day)
    end
    Queen.signal_job("default", early, :paid)
    replay
    [early, late].each { Queen.signal_job("default", _1, :approval) }
    assert_equal 1, step_calls { replay(2) }.count("had_passed")
    assert_equal [[["early", false], ["late", true]], []], [all_seen.uniq.sort, jobs]
  end

  test "the answer of had_passed? outlasts a rollback" do
    seen = @seen
    enqueue do
      Note.transaction { seen << queen.had_passed?(:fraud) and raise ActiveRecord::Rollback }
      queen.sleep_for(:nap, 1.day)
    end
    assert_equal [[], [false, false]], [replay(2), all_seen]
  end

  test "a replay that goes another way after a failure is a dead letter, whatever the job rescues" do
    ways = { '"ship later"' => -> { noted("ship later") }, '"go#2"' => -> { queen.wait_for(:go) }, "its end" => -> {},
             '"parts"' => -> { queen.children(:parts, NoteJob.new("part")) } }
    ways.to_a.product([ScriptJob, StubbornJob, WatchedJob]) do |(text, way), job_class|
      diverge(job_class) { suppress(StandardError) { instance_exec(&way) } }
      assert_equal [way_text(text)], replay.map(&:message)
      assert_equal ["dead", ["refund"]], [state, notes - %w[performed discarded]]
      Note.delete_all
    end
  end

  test "the same holds for a replay that is discarded, or completes by itself" do
    [-> { raise ScriptJob::Obsolete }, -> { queen.complete! }].each do |way|
      diverge(ScriptJob, &way)
      assert_equal [[way_text("its end")], "dead"], [replay.map(&:message), state]
    end
  end

  test "such a dead letter reaches no handler, but after_discard" do
    diverge(WatchedJob) { noted(:ship) }
    replay
    assert_equal ["refund", *("discarded" if WatchedJob.respond_to?(:after_discard))], notes
  end

  test "a replay may be retried on its way, and had_passed? lets new code add a step there" do
    errors = [ScriptJob::Flaky]
    diverge(ScriptJob) do
      raise errors.pop if errors.any?

      noted(:apologize) unless queen.had_passed?(:apologize)
      noted(:refund) && noted(:close)
    end
    assert_equal [[], nil, %w[refund close]], [replay, state, notes]
  end

  test "a replay need not come to a step that followed a failure inside another step" do
    enqueue do
      suppress(IOError) { queen.step(:a) { raise IOError } }
      queen.step(:outer, transaction: false) { suppress(IOError) { queen.step(:b) { raise IOError } } || noted(:c) }
      queen.sleep_for(:nap, 1.day)
      noted(:d)
    end
    assert_equal [[], nil, %w[c d]], [replay(2), state, notes]
  end

  private

  # The first run goes on to a refund, and later ones to the block.
  def diverge(job_class, &later)
    runs = [proc { noted(:refund) && queen.sleep_for(:nap, 1.day) }]
    enqueue(job_class) do
      queen.wait_for(:go)
      suppress(IOError) { queen.step(:reserve) { raise IOError } }
      instance_exec(&(runs.shift || later))
    end
    signal(:go)
    perform_queen_jobs
  end

  def way_text(place)
    %(after the failure of step "reserve", an earlier run went on to "refund", but this one to #{place}\n) \
      "Branch only on what a saved error keeps, put conditions that steps change inside steps, " \
      "and guard new or removed steps with had_passed?. Then retry the job."
  end
end
