# frozen_string_literal: true

require "step_testing"

class CancellableTest < QueenTest
  include StepTesting

  setup { configure("default", keep_finished: "1 day", retry_delay: "1 hour") }

  test "a cancelled order is refunded, at whichever step or wait the cancellation comes" do
    { pack: [], parts: %w[pack], ship: %w[pack part], approval: %w[pack part ship] }.each do |place, done|
      enqueue do
        queen.cancellable do
          noted(:charge) && noted(:pack) && queen.children(:parts, NoteJob.new("part"))
          noted(:ship) && queen.wait_for(:approval)
        end
      rescue Queen::Cancelled
        noted(:refund)
      end
      assert_equal [[], "cancelled", ["charge", *done, "refund"]], [replay(1, cancel_at: place), state, notes]
      Note.delete_all
    end
    assert_equal "", @log.string
  end

  test "a job that waits is woken, and each replay meets the cancellation at the same call" do
    [-> { queen.wait_for(:go) }, -> { queen.sleep_for(:go, 1.day) }, -> { noted(:go) },
     -> { queen.children(:go) { _1.add_message("python", {}) } }].each do |call|
      seen = @seen
      enqueue do
        queen.cancellable { noted(:charge) && instance_exec(&call) }
      rescue Queen::Cancelled => e
        seen << e.message
        queen.sleep_for(:cool_off, 1.day)
        noted(:refund)
      end
      assert_equal [[], [], "cancelled"], [replay(1, cancel_at: :go), replay, state]
      assert_equal ['the job was cancelled at "go"'] * 2, all_seen
    end
    assert_equal %w[charge refund] * 4, notes
  end

  test "a cancellation that escapes is neither a failure nor a success to Active Job" do
    errors = []
    note = ->(*, event) { errors << event[:exception_object] }
    [WatchedJob, StubbornJob].each do |job_class|
      enqueue(job_class, keep_result: true) do
        queen.cancellable { queen.wait_for(:go) }
      ensure
        noted(:release)
      end
      work_off
      cancel
      ActiveSupport::Notifications.subscribed(note, /\.active_job\z/) { work_off }
      assert_equal ["cancelled", nil, nil], Queen.get_job("default", @id).values_at("state", "result", "last_error")
    end
    assert_equal [%w[release release], []], [notes, errors.compact]
    assert_no_match(/fail|cancel|wait/i, @log.string)
  end

  test "an error during the cleanup is retried, although its cause is the cancellation" do
    job_class = self.class.const_set(:DiscardingJob, Class.new(ScriptJob) { discard_on Queen::Cancelled })
    errors = [IOError, KeyError]
    enqueue(job_class) do
      queen.cancellable { queen.wait_for(:go) }
    rescue Queen::Cancelled
      raise errors.pop if errors.many?

      queen.step(:refund) { errors.any? ? raise(errors.pop) : Note.create!(text: "refund") }
    end
    perform_queen_jobs
    cancel
    assert_equal [[KeyError, IOError], "cancelled", ["refund"]], [replay(3).map(&:class), state, notes]
  end

  test "a Cancelled that the job raises by itself is an ordinary error" do
    enqueue { raise Queen::Cancelled }
    assert_equal [[Queen::Cancelled], "retrying"], [replay.map(&:class), state]
  end

  test "a verdict is honoured, although its cause is the cancellation" do
    { Queen::Fail.new => "dead", Queen::Retry.new => "retrying",
      Queen::Postpone.new(delay: 3600) => "scheduled" }.each do |verdict, expected|
      enqueue do
        queen.cancellable { noted(:charge) && noted(:ship) }
      rescue Queen::Cancelled
        raise verdict
      end
      suppress(Queen::Verdict) { perform_queen_jobs(cancel_at: :ship) }
      assert_equal expected, state
    end
  end

  test "steps outside the block or inside a step are not cancellable, but all others are" do
    id = -> { @id }
    enqueue do
      queen.cancellable do
        queen.step(:outer, transaction: false) { Queen.cancel_job("default", id.call) && noted(:inner) }
      end
      noted(:outside)
      queen.cancellable { suppress(StandardError) { noted(:mail) } }
      suppress(Queen::Cancelled) { queen.cancellable { queen.wait_for(:go) || noted(:pack) } }
      suppress(Queen::Cancelled) { queen.cancellable { noted(:ship) } }
      noted(:refund)
    end
    assert_equal [[], "cancelled", %w[inner outside refund]], [replay, state, notes]
  end

  test "a step that the cancellation has skipped is not another way" do
    enqueue do
      suppress(IOError) { queen.step(:reserve) { raise IOError } }
      queen.cancellable { %i[charge mail ship].each { |name| suppress(Queen::Cancelled) { noted(name) } } }
      noted(:refund) && queen.sleep_for(:nap, 1.day)
    end
    assert_equal [[], [], "cancelled", %w[charge refund]], [replay(1, cancel_at: :mail), replay, state, notes]
  end

  test "a refund inside the block makes a dead letter, and runs once it is moved" do
    enqueue do
      noted(:load)
      queen.cancellable { suppress(Queen::Cancelled) { noted(:charge) && noted(:ship) } || noted(:refund) }
    end
    text = %(step "refund" is inside a cancellable block, so the cancellation has skipped it\n) \
           "Move the cleanup behind the block. Then retry the job."
    assert_equal [[text], "dead"], [replay(1, cancel_at: :ship).map(&:message), state]
    script { suppress(Queen::Cancelled) { queen.cancellable { noted(:charge) && noted(:ship) } } || noted(:refund) }
    sql("SELECT queen.run_job('default', ?)", @id)
    assert_equal [[], "cancelled", %w[load charge refund]], [replay, state, notes]
  end

  test "an escaping cancellation waits for another thread's refund, and does not hide its failure" do
    { -> {} => [[], "cancelled"], -> { raise IOError } => [[IOError], "retrying"],
      -> { Thread.exit } => [[Queen::Error], "retrying"] }.each do |ending, expected|
      seen = @seen
      enqueue do
        queen.cancellable { noted(:charge) && noted(:ship) }
      ensure
        begun = Thread::Queue.new
        Thread.new do
          Thread.current.report_on_exception = false
          queen.step(:refund, transaction: false) { (begun << true) && sleep(0.03) && (seen << :refund) && ending.call }
        end
        begun.pop
      end
      assert_equal [*expected, [:refund]], [replay(1, cancel_at: :ship).map(&:class), state, all_seen]
      Queen.cancel_job("default", @id, force: true)
    end
  end

  class SlowError < StandardError
    # Another thread gets its turn while this is being saved.
    def message = sleep(0.03) && super
  end

  test "two threads that clean up after a failure save it once" do
    seen = @seen
    enqueue do
      queen.step(:ship) { raise SlowError }
    rescue SlowError
      %i[refund mail].map { |name| Thread.new { queen.step(name, transaction: false) { seen << name and nil } } }
                     .each(&:join)
    end
    assert_equal [[], %i[mail refund]], [replay, all_seen.sort]
  end

  test "a step that has failed and is then cancelled is replayed with both errors" do
    seen = @seen
    id = -> { @id }
    enqueue do
      queen.cancellable do
        2.times do
          queen.step(:ship) { seen << :tried and raise IOError }
        rescue StandardError => e
          seen << e.class
          Queen.cancel_job("default", id.call)
        end
      end
      queen.sleep_for(:nap, 1.day)
    end
    assert_equal [[], "cancelled", [:tried, *[IOError, Queen::Cancelled] * 2]], [replay(2), state, all_seen]
  end

  test "a wait that was cancelled can be repeated" do
    enqueue do
      suppress(Queen::Cancelled) { queen.cancellable { queen.wait_for(:answer) } }
      Note.create!(text: queen.wait_for(:answer))
    end
    perform_queen_jobs
    cancel
    perform_queen_jobs
    signal(:answer, "bye")
    assert_equal [[], "cancelled", ["bye"]], [replay, state, notes]
  end

  test "a job without the block ends at once, and the block alone makes no call" do
    enqueue { queen.cancellable { nil } || queen.step(:ship, transaction: false) { Note.create! } }
    assert_empty(step_calls { perform_queen_jobs(cancel_at: :ship) })
    assert_equal ["cancelled", []], [state, notes]
    script { [queen.cancellable { queen.step(:a, max_attempts: 2, time_limit: 1) { 7 } }, queen.had_passed?(:a)] }
    assert_equal [7, false], ScriptJob.perform_now
  end

  if Fiber.respond_to?(:[])
    test "a thread has the scope in which it was started" do
      enqueue do
        queen.cancellable do
          noted(:charge)
          Thread.new { suppress(Queen::Cancelled) { noted(:ship) } }.join
        end
      end
      assert_equal [[], "cancelled", ["charge"]], [replay(1, cancel_at: :ship), state, notes]
    end

    test "a thread that the cancellation leaves behind gets it too, as does one that starts later" do
      enqueue do
        gate = Thread::Queue.new
        sibling = nil
        queen.cancellable do
          sibling = Thread.new { gate.pop && suppress(Queen::Cancelled) { noted(:ship) } }
          noted(:charge) && suppress(Queen::Cancelled) { noted(:pack) }
          Thread.new { suppress(Queen::Cancelled) { noted(:mail) } }.join
        end
        (gate << true) && sibling.join
      end
      assert_equal [[], "cancelled", %w[charge]], [replay(1, cancel_at: :pack), state, notes]
    end
  end
end
