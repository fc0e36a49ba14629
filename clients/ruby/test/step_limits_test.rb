# frozen_string_literal: true

require "step_testing"

# A step's own attempts and time limit.
class StepLimitsTest < QueenTest
  include StepTesting

  class GivingUpJob < ScriptJob
    retry_on(IOError, attempts: 9, wait: 0) { Note.create!(text: "gave up") }
  end

  class EndlessJob < ScriptJob
    rescue_from(IOError) { retry_job }
  end

  setup { configure("default", retry_delay: "1 hour") }

  test "only the last attempt's error is seen by the job, whatever its own limit" do
    [1, 9].each do |max_attempts|
      seen = @seen
      enqueue(max_attempts:) do
        queen.step(:charge, max_attempts: 3) { seen << queen.attempt and raise IOError }
      rescue StandardError
        noted(:decline)
      end
      assert_equal [[IOError] * 2, nil, [1, 2, 3]], [replay(4).map(&:class), state, all_seen]
    end
    assert_equal %w[decline decline], notes
  end

  test "no step runs after a failed attempt, even if the job rescues everything" do
    [-> { noted(:refund) }, -> {}, -> { raise KeyError }, -> { queen.complete! }, -> { retry_job }].each do |reaction|
      enqueue(WatchedJob) do
        queen.step(:charge, max_attempts: 2) { raise IOError, "busy" }
      rescue Exception # rubocop:disable Lint/RescueException
        instance_exec(&reaction)
      end
      assert_equal [[IOError], "retrying", []], [replay.map(&:class), state, notes - ["performed"]]
      assert_match(/\AIOError: busy/, Queen.get_job("default", @id)["last_error"])
      cancel
    end
  end

  test "Active Job's handlers see only the last attempt's error, and add no attempts" do
    { ScriptJob => ["dead", []], StubbornJob => ["dead", []], EndlessJob => ["dead", []],
      GivingUpJob => [nil, ["gave up"]], WatchedJob => [nil, ["rescued IOError"]] }.each do |job_class, ending|
      seen = @seen
      enqueue(job_class) { queen.step(:charge, max_attempts: 3) { seen << Note.count and raise IOError } }
      replay(5)
      assert_equal [[0] * 3, *ending], [all_seen, state, notes], job_class
      Note.delete_all
    end
  end

  test "a refund has the job's attempts anew after a step's last attempt, or a cancellation in it" do
    [{}, { cancel_at: :charge }].product([ScriptJob, StubbornJob]) do |options, job_class|
      errors = [KeyError]
      enqueue(job_class, max_attempts: 2) do
        queen.cancellable { queen.step(:charge, max_attempts: 3) { raise IOError } }
      rescue IOError, Queen::Cancelled
        queen.step(:refund) { errors.any? ? raise(errors.pop) : Note.create!(text: "refund") }
      end
      replay(2)
      replay(1, **options)
      assert_equal ["retrying", [], nil], [state, replay, state]
    end
    assert_equal ["refund"] * 4, notes
  end

  test "the attempts of a step inside another end with it" do
    errors = [KeyError]
    enqueue(max_attempts: 2) do
      queen.step(:outer, transaction: false) { noted(:inner, max_attempts: 1) && errors.any? && raise(errors.pop) }
    end
    assert_equal [[KeyError], nil, ["inner"]], [replay(2).map(&:class), state, notes]
  end

  test "a step's last attempt is its last, also if another step was saved meanwhile" do
    [IOError, Queen::Retry].product([ScriptJob, StubbornJob], %i[inside beside]) do |error, job_class, place|
      seen = @seen
      enqueue(job_class) do
        queen.step(:payout, max_attempts: 1, transaction: false) do
          place == :inside ? noted(:token, max_attempts: 3) : Thread.new { noted(:mail, max_attempts: 3) }.join
          seen << :paid and raise error
        end
      end
      replay(2)
      assert_equal ["dead", [:paid]], [state, all_seen]
    end
  end

  test "the failure of a last attempt is saved if the job then asks for another run" do
    [-> { raise Queen::Postpone.new(delay: 0) }, -> { raise Queen::Retry }, -> { retry_job }].each do |again|
      seen = @seen
      reactions = [again]
      enqueue do
        queen.step(:payout, max_attempts: 1) { seen << :paid and raise IOError }
      rescue IOError
        instance_exec(&reactions.pop) if reactions.any?
      end
      replay(2)
      assert_equal [nil, [:paid]], [state, all_seen]
    end
  end

  test "discard_on waits for the last attempt, but Queen::Fail does not" do
    enqueue { queen.step(:charge, max_attempts: 2) { raise ScriptJob::Obsolete } }
    assert_equal [[ScriptJob::Obsolete], nil], [replay(2).map(&:class), state]
    enqueue { suppress(Queen::Fail) { queen.step(:charge, max_attempts: 2) { raise Queen::Fail } } || noted(:decline) }
    assert_equal [[], nil, ["decline"]], [replay, state, notes]
  end

  test "a step's Retry sets the delay, and its Postpone uses no attempt" do
    errors = [Queen::Postpone.new(delay: 0), Queen::Retry.new(delay: 0), Queen::Postpone.new(delay: 0), IOError]
    enqueue do
      queen.step(:charge, max_attempts: 2) { raise errors.shift }
    rescue StandardError => e
      noted(e.class)
    end
    work_off
    assert_equal [nil, ["IOError"]], [state, notes]
  end

  if ScriptJob.respond_to?(:after_discard)
    test "after_discard follows the step's attempts, and not the job's" do
      job_class = self.class.const_set(:MourningJob, Class.new(ScriptJob) { after_discard { Note.create! } })
      [1, 9].each do |max_attempts|
        enqueue(job_class, max_attempts:) { queen.step(:charge, max_attempts: 2) { raise IOError } }
        assert_equal [["retrying", 0], ["dead", 1]], Array.new(2) { replay && [state, Note.count] }
        Note.delete_all
      end
    end
  end

  test "bad values are refused at the call" do
    [{ max_attempts: 0 }, { max_attempts: 32_768 }, { time_limit: 0 }].each do |options|
      script { queen.step(:a, **options) { Note.create! } }
      assert_raises(ArgumentError) { ScriptJob.perform_now }
    end
  end

  test "a time limit stops the step and its statement, and the job can make up for it" do
    [-> { sleep }, -> { Note.connection.execute("SELECT pg_sleep(3600)") },
     -> { suppress(Queen::Interrupt) { sleep } }].each do |work|
      enqueue do
        queen.step(:charge, time_limit: 0.05) { Note.create!(text: "charge") && work.call }
      rescue Queen::StepTimeout => e
        queen.step(:decline, time_limit: 1.hour) { Note.create!(text: e.message) }
      end
      work_off
    end
    assert_equal ['step "charge" ran for more than 0.05 s'] * 3, notes
    sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
    eventually { !value(sleeping) }
  end

  test "a time limit uses one of the step's attempts, and the job's own limit still holds" do
    enqueue { suppress(StandardError) { queen.step(:charge, max_attempts: 2, time_limit: 0.01) { sleep } } }
    work_off
    script { suppress(StandardError) { queen.step(:charge, time_limit: 1.hour) { sleep } } }
    ScriptJob.set(time_limit: 0.01).perform_later
    work_off
    assert_equal ['Queen::StepTimeout: step "charge" ran for more than 0.01 s',
                  "Queen::TimeLimitExceeded: it ran for more than 0.01 s"],
                 jobs("default", "retrying").map { _1["last_error"].lines.first.chomp }.sort
  end

  test "a step that ignores its time limit ends the attempt" do
    enqueue { queen.step(:charge, time_limit: 0.01) { loop { suppress(Queen::Interrupt) { sleep } } } }
    with_setting(Queen::Worker::Handler, :grace, 0.05) { work_off }
    assert_equal "retrying", state
    assert_match 'step "charge" ran for more than 0.01 s', jobs.first["last_error"]
  end
end
