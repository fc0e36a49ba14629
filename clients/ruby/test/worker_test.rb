# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

class WorkerTest < QueenTest
  test "threads work at once, and a waiting worker wakes" do
    seen = @seen
    gate = Thread::Queue.new
    script { (seen << queue_name) && gate.pop }
    names = ["NULL", 'größe, "{\\}"']
    start_worker(names, concurrency: 3)
    eventually { waiting? }
    [*names, names.last].each { |queue| ScriptJob.set(queue:).perform_later }
    assert_equal [*names, names.last], Array.new(3) { next_seen }.sort
    gate.close
    eventually { names.all? { |queue| jobs(queue).empty? } }
  end

  test "batches run each job once" do
    seen = @seen
    script { |number| seen << number }
    ScriptJob.queue_adapter.enqueue_all(Array.new(120) { |number| ScriptJob.new(number) })
    work_off(concurrency: 3, batch_size: 50)
    assert_equal [Array(0...120), []], [all_seen.sort, jobs]
  end

  test "in_order empties the first queue first" do
    %w[later later urgent urgent].each { |queue| NoteJob.set(queue:).perform_later(queue) }
    work_off(%w[urgent l*], concurrency: 1, in_order: true)
    assert_equal %w[urgent urgent later later], notes
  end

  test "without names it works the application's queues, also new ones, and leaves others alone" do
    Queen.config.discovery_interval = 0.05
    Queen.enqueue("python", { resize: 1 })
    GreetingMailer.with(to: "ada@example.com").hello("Ada").deliver_later
    start_worker([])
    eventually { ActionMailer::Base.deliveries.map(&:subject) == ["Hello, Ada"] }
    NoteJob.set(queue: "brand_new").perform_later("found")
    eventually { notes == ["found"] }
    assert_equal ["ready", 0], jobs("python").first.values_at("state", "attempts")
  end

  test "heartbeats extend running and prefetched jobs, which a stop gives back unused" do
    configure("gates", visibility_timeout: "1 hour")
    3.times { GateJob.perform_later }
    with_heartbeats do
      start_worker(["gates"], concurrency: 1, batch_size: 3, stop_timeout: 0)
      first = eventually { deadlines("gates").then { |times| times if times.size == 3 } }
      eventually { notes.any? && deadlines("gates").count { |time| time > first.max } == 3 }
      stop_worker
    end
    assert_equal([["ready", 0]] * 3, jobs("gates").map { |job| job.values_at("state", "attempts") })
  end

  test "a job that ignores the stop timeout is ended by force, and given back unused" do
    seen = @seen
    script do
      (seen << :begun) && sleep
    rescue Queen::Interrupt
      sleep
    end
    ScriptJob.perform_later
    start_worker(stop_timeout: 0)
    next_seen
    with_setting(Queen::Worker::Handler, :grace, 0.05) { stop_worker }
    assert_equal([["ready", 0]], jobs.map { |job| job.values_at("state", "attempts") })
  end

  test "the server knows who the worker is" do
    start_worker(["mine"], concurrency: 2)
    row = eventually { sql(<<~SQL).first }
      SELECT name, host, pid, library, version, slots, pooled FROM queen.pg_stat_queen_app_workers WHERE queues = '{mine}'
    SQL
    assert_equal ["queen-jobs", Socket.gethostname, Process.pid, "activejob-queen", Queen::VERSION, 2, false], row
  end

  test "a running job learns that it is cancelled" do
    seen = @seen
    script do
      seen << :begun
      sleep 0.01 until queen.cancelled?
      seen << self.class.queue_adapter.stopping?
    end
    configure("default", visibility_timeout: "1 hour", keep_finished: "1 day")
    id = ScriptJob.perform_later.provider_job_id
    with_heartbeats do
      start_worker
      next_seen
      assert_equal "cancelling", Queen.cancel_job("default", id)
      assert next_seen
    end
    assert_equal ["cancelled"], jobs.pluck("state")
  end

  test "a job can save its progress when the worker stops" do
    seen = @seen
    script do
      seen << self.class.queue_adapter.stopping?
      sleep 0.01 until self.class.queue_adapter.stopping?
      retry_job
    end
    ScriptJob.perform_later
    start_worker(stop_timeout: PATIENCE)
    assert_not next_seen
    stop_worker
    assert_equal([["ready", 1]], jobs.map { |job| [job["state"], job["message"]["executions"]] })
  end

  test "complete! commits with the work, or rolls it back if the job is lost" do
    script do |text|
      Queen.cancel_job("default", provider_job_id, force: true) if text == "lost"
      Note.transaction do
        Note.create!(text:)
        queen.complete!
      end
      raise "after the commit"
    end
    %w[once lost].each { |text| ScriptJob.perform_later(text) }
    work_off
    assert_equal [["once"], []], [notes, jobs]
  end

  test "a transaction that has completed its job does not hold up the heartbeats of others" do
    configure("default", visibility_timeout: "1 hour")
    seen = @seen
    gate = Thread::Queue.new
    script do |completing|
      Note.transaction do
        queen.complete! if completing
        (seen << :begun) && gate.pop
      end
    end
    [true, false].each { |completing| ScriptJob.perform_later(completing) }
    with_heartbeats do
      start_worker
      2.times { next_seen }
      2.times do
        before = eventually { deadlines("default").max }
        eventually { deadlines("default").any? { |time| time > before } }
      end
    end
  ensure
    gate.close
  end

  test "a result that a lock holds up does not hold up others" do
    configure("default", visibility_timeout: "1 hour")
    seen = @seen
    gate = Thread::Queue.new
    script { (seen << provider_job_id) && gate.pop }
    ScriptJob.perform_later
    start_worker(concurrency: 1)
    id = next_seen
    PG.connect(dbname: ENV.fetch("SHOP_DATABASE")) do |other|
      other.exec("BEGIN")
      other.exec_params("SELECT FROM queen.messages WHERE message_id = $1 FOR UPDATE", [id])
      gate.close
      eventually { @log.string.include?("will be recorded later") }
      NoteJob.perform_later("next")
      eventually { notes == ["next"] && jobs.size == 1 }
    end
    eventually { jobs.empty? }
  end

  test "a result is recorded after the connections were lost" do
    configure("gates", visibility_timeout: "1 hour")
    GateJob.perform_later
    start_worker(["gates"])
    eventually { notes.any? && waiting? }
    sql("SELECT pg_terminate_backend(pid) FROM #{sessions}")
    Note.create!(text: "open")
    eventually { jobs("gates").empty? && waiting? }
    NoteJob.set(queue: "gates").perform_later("next")
    eventually { notes == %w[begun open ended next] }
  end

  test "a QUEEN_PACE that is no number from 0 to 1000 stops the worker at its start" do
    ["fast", "-1", "1001", "2.5", "\xFF"].each do |pace|
      ENV["QUEEN_PACE"] = pace
      assert_match "QUEEN_PACE must be", assert_raises(Queen::SetupError) { work_off }.message
    end
  ensure
    ENV.delete("QUEEN_PACE")
  end

  test "the application's isolation level does not disturb the worker" do
    NoteJob.perform_later("done")
    connected_with(variables: { default_transaction_isolation: "serializable" }) do
      start_worker
      eventually { notes == ["done"] }
      stop_worker
    end
    assert_empty jobs
  end

  test "what a job enqueues continues its trace" do
    trace = { "traceparent" => "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "tracestate" => "a=1" }
    script { NoteJob.set(queue: "next").perform_later("x") }
    ScriptJob.set(headers: trace.merge("own" => 1)).perform_later
    work_off
    assert_equal trace, jobs("next").first["headers"].except("queen_type")
  end

  test "queue_options are declared, over earlier declarations and the defaults" do
    sql("SELECT queen.declare_queue('default', 'work', ?)::text", { max_delivery_attempts: 7, rate_limit: 1 }.to_json)
    Queen.config.queue_options = { default: { rate_limit: 10, keep_finished: 2.hours } }
    work_off
    options = JSON.parse(value("SELECT options::text FROM queen.describe_queues('default')"))
    assert_equal [7, 10, "02:00:00"], options.values_at("max_delivery_attempts", "rate_limit", "keep_finished")

    Queen.config.queue_options = { default: { max_delivery_attempts: nil, rate_limit: nil } }
    work_off
    declared = JSON.parse(value("SELECT declared::text FROM queen.describe_queues('default')"))
    assert_equal ["keep_finished"], declared.keys
    assert_equal "25", value("SELECT options ->> 'max_delivery_attempts' FROM queen.describe_queues('default')")

    Queen.config.queue_options = { default: { rate_limit: "fast" } }
    assert_match 'config.queen.queue_options of "default"', assert_raises(Queen::SetupError) { work_off }.message
  end

  test "the default delays give way to a range that excludes them" do
    sql("SELECT queen.declare_queue('declared', 'work', ?)::text", { retry_delay_max: 1 }.to_json)
    configure("configured", retry_delay_max: 1)
    Queen.config.queue_options = { short: { retry_delay_max: 1.second }, long: { retry_delay_base: 2.days } }
    { "declared" => 1, "configured" => 1, "short" => 1, "long" => 2.days.to_i }.each do |queue, seconds|
      work_off([queue])
      assert_equal [["25", seconds]], sql(<<~SQL, queue)
        SELECT options ->> 'max_delivery_attempts', extract(epoch FROM (options ->> 'retry_delay_max')::interval)::int
        FROM queen.describe_queues(?)
      SQL
    end
  end

  test "the worker's sessions are named for its process, unless the application names them" do
    name = proc { Queen::Worker::Session.new.then { |own| own.value("SHOW application_name").tap { own.close } } }
    assert_match(/\Aqueen-jobs h+:#{Process.pid}\z/, Socket.stub(:gethostname, "h" * 64, &name))
    assert_equal "shop", connected_with(application_name: "shop", &name)
  end

  test "a worker without the right to consume says so" do
    assert_match "queen.grant_consumer", as_role(:producer) { assert_raises(Queen::SetupError) { work_off } }.message
  end

  test "a worker that loses the right to its only queue ends with its running job" do
    seen = @seen
    gate = Thread::Queue.new
    script { (seen << :begun) && gate.pop }
    configure("default", visibility_timeout: "1 second", worker_timeout: "1 hour")
    ScriptJob.perform_later
    PG.connect(dbname: ENV.fetch("SHOP_DATABASE")) do |admin|
      as_role(:producer) do
        role = value("SELECT current_user")
        %w[default other].each { admin.exec_params("SELECT queen.grant_consumer($1, $2)", [role, _1]) }
        start_worker(stop_timeout: 2 * PATIENCE)
        next_seen
        admin.exec_params("SELECT queen.revoke_consumer($1, 'default')", [role])
        eventually { @log.string.include?("worker is stopping") }
        gate.close
        assert_raises(Queen::SetupError) { join_worker }
      end
    end
  end

  private

  def deadlines(queue)
    jobs(queue).filter_map { |job| job["visible_until"] && Time.iso8601(job["visible_until"]) }
  end

  def sessions
    "pg_stat_activity WHERE datname = current_database() AND application_name ~ '^queen-jobs .+:#{Process.pid}$'"
  end

  def waiting?
    value("SELECT count(*) FROM #{sessions} AND state = 'active' AND query LIKE 'CALL%%'").positive?
  end
end
