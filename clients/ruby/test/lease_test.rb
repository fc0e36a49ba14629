# frozen_string_literal: true

require "test_helper"

# When a handler starts, and how it is ended.
class LeaseTest < QueenTest
  class LimitedJob < ScriptJob
    queen_options time_limit: ->(seconds) { seconds }
    discard_on Exception
  end

  setup { configure("default", visibility_timeout: "1 hour", retry_delay: "1 hour") }

  test "a job has its own time limit, or its class's, its worker's or its queue's" do
    configure("limited", time_limit: 1, retry_delay: "1 hour")
    script { |_| sleep }
    LimitedJob.set(time_limit: 0.01).perform_later(3600)
    LimitedJob.perform_later(0.02)
    work_off(time_limit: 1.hour)
    [0.03, nil].each do |time_limit|
      ScriptJob.set(queue: "limited").perform_later(nil)
      work_off(["limited"], time_limit:)
    end
    assert_equal %w[0.01 0.02 0.03 1], (jobs + jobs("limited")).map { _1["last_error"][/more than (\S+) s/, 1] }.sort
  end

  test "an invalid time limit is refused at the call" do
    assert_raises(ArgumentError) { ScriptJob.set(time_limit: "soon").perform_later }
    assert_raises(ArgumentError) { LimitedJob.queen_options(time_limit: 0) }
    assert_raises(ArgumentError) { Queen::Worker.new(time_limit: -1) }
  end

  test "a time limit cancels the job's statement, and records where the job was" do
    seen = @seen
    script { (seen << queen) && Note.connection.execute("SELECT pg_sleep(3600)") }
    ScriptJob.perform_later
    start_worker
    sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
    eventually { value(sleeping) }
    next_seen.limit_time(0.001)
    eventually { !value(sleeping) && jobs.first["state"] == "retrying" }
    assert_match(/\AQueen::TimeLimitExceeded.*lease_test.rb/m, jobs.first["last_error"])
  end

  test "a job interrupted while it connects leaves no unconfigured connection in the pool" do
    seen = @seen
    script do
      thread = Thread.current
      stall = ->(*) { (seen << queen) && sleep if Thread.current == thread }
      Note.connection_pool.flush!
      ActiveSupport::Notifications.subscribed(stall, "sql.active_record") { Note.count }
    end
    exceed_time_limit
    assert_equal "iso_8601", value("SHOW intervalstyle")
  end

  test "an interrupted job leaves neither its statement nor a transaction unknown to Rails in the pool" do
    seen = @seen
    script do
      Note.connection_pool.with_connection do |connection|
        connection.raw_connection.send_query("BEGIN; SELECT pg_sleep(3600)")
        (seen << queen) && sleep
      end
    end
    others = "SELECT wait_event FROM pg_stat_activity WHERE query ^@ 'BEGIN;' AND datname = current_database()"
    exceed_time_limit { eventually { value(others) == "PgSleep" } }
    eventually { sql(others).empty? }
    assert_equal ["retrying"], jobs.pluck("state")
  end

  test "an interrupted job leaves no transaction open that it was just beginning" do
    seen = @seen
    script { Note.connection.begin_transaction && Note.create!(text: "begun") && (seen << queen) && sleep }
    exceed_time_limit
    assert_equal 0, Note.connection_pool.stat[:dead]
    Note.transaction { sql("LOCK notes") }
    assert_empty notes
  end

  test "a job that is killed during its cleanup leaves no transaction in the pool" do
    seen = @seen
    script do
      (seen << queen) && sleep
    rescue Queen::Interrupt
      Note.count
      Note.connection_pool.with_connection { |connection| connection.execute("BEGIN") && sleep }
    end
    exceed_time_limit
    assert_equal(PG::PQTRANS_IDLE, Note.connection_pool.with_connection { _1.raw_connection.transaction_status })
  end

  test "a cancelled job that does not notice is interrupted, and frees its slot" do
    Queen.config.cancel_grace = 0
    seen = @seen
    script { (seen << provider_job_id) && sleep }
    ScriptJob.perform_later
    with_heartbeats do
      start_worker(concurrency: 1)
      Queen.cancel_job("default", next_seen)
      NoteJob.perform_later("next")
      eventually { notes == ["next"] && jobs.empty? }
    end
  end

  test "a job goes on undisturbed after complete!" do
    Queen.config.cancel_grace = 0
    seen = @seen
    script do
      queen.complete!
      sleep 0.01 until queen.lease.gone?
      seen << queen.cancelled?
    end
    ScriptJob.perform_later
    with_heartbeats { work_off }
    assert_equal [false], all_seen
  end

  test "a job that cannot be stopped loses its slot, and does not run beside itself" do
    configure("default", retry_delay: 0)
    seen = @seen
    gate = Thread::Queue.new
    script { Thread.handle_interrupt(Object => :never) { (seen << queen) && gate.pop } }
    ScriptJob.perform_later
    with_setting(Queen::Worker::Handler, :grace, 0) do
      start_worker(concurrency: 1)
      next_seen.limit_time(0.001)
      eventually { jobs.first["last_error"] == "its previous attempt is still running" }
      NoteJob.perform_later("next")
      eventually { notes == ["next"] }
    end
    assert_empty all_seen
  ensure
    gate.close
  end

  test "a job that is delivered again waits for its previous attempt" do
    Queen.config.cancel_grace = 1.hour
    seen = @seen
    gate = Thread::Queue.new
    script { (seen << queen) && gate.pop }
    id = ScriptJob.perform_later.provider_job_id
    with_heartbeats do
      start_worker
      first = next_seen
      sql("SELECT queen.requeue(?, ?)", id, first.instance_variable_get(:@lease).token)
      await_heartbeats(id)
      assert_equal [true, []], [first.cancelled?, all_seen]
    end
    gate.close
    assert_equal id, next_seen.message_id
  end

  test "a job that may have crashed its workers runs alone" do
    seen = @seen
    gate = Thread::Queue.new
    script { |name| (seen << name) && gate.pop }
    configure("suspects", visibility_timeout: "1 hour", retry_delay: 0)
    id = ScriptJob.set(queue: "suspects", max_attempts: 2).perform_later("suspect").provider_job_id
    sql("SELECT FROM queen.dequeue('suspects', visibility => '1 second')")
    sql("SELECT FROM queen.pause('suspects')")
    ScriptJob.perform_later("before")
    with_heartbeats do
      start_worker(%w[default suspects])
      assert_equal "before", next_seen
      sql("SELECT FROM queen.resume('suspects')")
      await_heartbeats(id)
      ScriptJob.perform_later("after")
      %w[suspect after].each do |name|
        await_heartbeats(id)
        assert_empty all_seen
        gate << :go
        assert_equal name, next_seen
      end
    end
  ensure
    gate.close
  end

  test "a prefetched job that is cancelled while it waits never starts" do
    seen = @seen
    gate = Thread::Queue.new
    script { |number| (seen << number) && gate.pop }
    ids = Array.new(3) { |number| ScriptJob.perform_later(number).provider_job_id }
    with_heartbeats do
      start_worker(concurrency: 1, batch_size: 3)
      next_seen
      await_heartbeats(ids.second)
      Queen.cancel_job("default", ids.second)
      gate.close
      eventually { jobs.empty? }
    end
    assert_equal [2], all_seen
  end

  test "each job starts without the variables of the one before, and yields to the worker's threads" do
    seen = @seen
    script do
      thread = Thread.current
      seen << [thread[:tenant], thread.thread_variable_get(:tenant), thread.priority.negative?]
      thread[:tenant] = thread.thread_variable_set(:tenant, "ada")
    end
    2.times { ScriptJob.perform_later }
    work_off(concurrency: 1)
    assert_equal [[nil, nil, true]] * 2, all_seen
  end

  test "jobs share a thread, but not Rails' state or the fiber's storage" do
    seen = @seen
    script do
      state = "ActiveSupport::IsolatedExecutionState".safe_constantize || Thread.current
      seen << [Thread.current, state[:tenant], Fiber.try(:[], :tenant)]
      state[:tenant] = "ada"
      Fiber.try(:[]=, :tenant, "ada")
    end
    2.times { ScriptJob.perform_later }
    work_off(concurrency: 1)
    first, second = all_seen
    assert_equal first, second
    assert first.first.join(PATIENCE)
  end

  test "a job does not join a transaction that the one before has left open" do
    seen = @seen
    script { (seen << Note.connection.transaction_open?) && Note.connection.begin_transaction }
    2.times { ScriptJob.perform_later }
    work_off(concurrency: 1)
    assert_equal [false, false], all_seen
  ensure
    eventually { Note.connection_pool.tap(&:reap).connections.none?(&:transaction_open?) }
  end

  test "a job with a single attempt is not repeated after the stop timeout" do
    seen = @seen
    script { (seen << :begun) && sleep }
    ScriptJob.set(max_attempts: 1).perform_later
    start_worker(stop_timeout: 0)
    next_seen
    stop_worker
    assert_equal ["dead", "its worker stopped while it was running"], jobs.first.values_at("state", "last_error")
  end

  private

  def await_heartbeats(id)
    ends = Set.new
    eventually { (ends << value("SELECT visible_at::text FROM queen.messages WHERE message_id = ?", id)).size > 3 }
  end

  # The script reports its delivery when it is ready to be interrupted.
  def exceed_time_limit
    ScriptJob.perform_later
    Note.connection_pool.release_connection
    start_worker(burst: true)
    delivery = next_seen
    yield if block_given?
    delivery.limit_time(0.001)
    join_worker
  end
end
