# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

# Which statements a job costs, and when they are prepared.
class StatementsTest < QueenTest
  ENQUEUE = "SELECT queen.enqueue($1, '1')"

  setup do
    configure("default", visibility_timeout: "1 hour", worker_timeout: "1 hour")
    @session = Queen::Worker::Session.new
    @calls = []
    @fatal = []
    @gate = gate = Thread::Queue.new
    seen = @seen
    script { |held| (seen << queen.attempt) && held && gate.pop }
  end

  teardown do
    @gate.close
    @session.close
  end

  test "the outcomes of a backlog ride on the calls that take the next jobs" do
    20.times { ScriptJob.perform_later(false) }
    with_spied_worker { eventually { jobs.empty? } }
    assert_equal 20, all_seen.size
    assert_equal 20, reports.count { _1["outcome"] == "complete" && _1.key?("ran_us") }
    assert_empty(@calls.select { |function, values| function == "worker_report" && values.second })
  end

  test "QUEEN_PACE is passed to the server" do
    ENV["QUEEN_PACE"] = "0"
    with_spied_worker { run_job }
    assert_includes waits.last.last, '"pace_ms":0'
  ensure
    ENV.delete("QUEEN_PACE")
  end

  test "a long job holds up no other, and is not kept from its heartbeats" do
    with_heartbeats do
      with_trickle do
        ScriptJob.perform_later(true)
        next_seen
        NoteJob.perform_later("beside")
        before = eventually { notes.any? && jobs.one? && jobs.first["visible_until"] }
        eventually { jobs.first["visible_until"] > before }
        @gate.close
      end
    end
  end

  test "a prefetched job on its last attempt promises not to start, and asks before it does" do
    id = [true, false].map { ScriptJob.set(max_attempts: 1).perform_later(_1) }.last.provider_job_id
    with_spied_worker(concurrency: 1, batch_size: 2) do
      eventually { reports.any? { _1["id"] == id } }
      @gate.close
      eventually { jobs.empty? }
    end
    assert_equal [[false, nil], [nil, "now"]],
                 reports.select { _1["id"] == id }.map { _1.values_at("started", "start") }.uniq.first(2)
  end

  test "a wait whose answer is lost costs no attempt, and its repeated report causes no warning" do
    with_trickle do
      @fatal << "ScriptJob"
      ScriptJob.set(max_attempts: 1).perform_later(false)
      assert_equal 1, next_seen
    end
    assert_equal [[], []], [jobs, all_seen]
    assert_match "IOError", @log.string
    assert_no_match "lost", @log.string
  end

  test "a worker finds new queues during a trickle" do
    Queen.config.discovery_interval = 0.05
    with_trickle(["*"]) do
      NoteJob.set(queue: "new").perform_later("found")
      eventually { run_job && notes.any? }
    end
  end

  test "behind a pooler, the worker waits while a job runs" do
    ScriptJob.perform_later(true)
    with_spied_worker(pooled: true) do
      next_seen
      @calls.clear
      eventually { waits.any? }
      @gate.close
    end
  end

  test "statements are prepared on a direct connection" do
    3.times { @session.value(ENQUEUE, "default") }
    assert_equal "3", prepared("generic_plans + custom_plans")
  end

  test "no statement is prepared behind a pooler" do
    as_pooled(@session).value(ENQUEUE, "default")
    assert_nil prepared("name")
  end

  test "a statement runs once after a proxy has reset the session" do
    3.times do
      @session.value(ENQUEUE, "default")
      @session.value("DISCARD ALL")
    end
    assert_equal 3, jobs.size
  end

  test "a statement runs once in a session in which another client has prepared it" do
    @session.value(ENQUEUE, "default")
    name = prepared("name")
    @session.close
    @session.value("PREPARE #{name} AS #{ENQUEUE}")
    @session.value(ENQUEUE, "default")
    assert_equal 2, jobs.size
  end

  test "a statement runs once after its result has changed" do
    @session.value("CREATE TEMPORARY TABLE shape AS SELECT 1 AS a")
    %w[b c].each do |column|
      @session.value("#{ENQUEUE}, * FROM shape", "default")
      @session.value("ALTER TABLE shape ADD #{column} int")
    end
    assert_equal 2, jobs.size
  end

  private

  def prepared(column)
    @session.value("SELECT #{column} FROM pg_prepared_statements WHERE statement = $1", ENQUEUE)
  end

  # A pooler announces a process id of its own.
  def as_pooled(session)
    session.instance_variable_get(:@connector).define_singleton_method(:connect) do |seconds|
      super(seconds).tap { |connection| connection.define_singleton_method(:backend_pid) { -1 } }
    end
    session
  end

  def run_job
    ScriptJob.perform_later(false)
    next_seen
    eventually { jobs.empty? }
  end

  # The arguments of each call of queen.worker_wait.
  def waits = @calls.filter_map { |function, values| values if function == "worker_wait" }
  def reports = waits.flat_map { |values| JSON.parse(values[4] || "[]") }

  # Yields when the worker waits with the outcome of a job.
  def with_trickle(queues = ["default"], **options)
    ScriptJob.perform_later(false)
    with_spied_worker(queues, **options) do
      next_seen
      eventually { jobs.empty? }
      run_job
      yield
    end
  end

  def with_spied_worker(queues = ["default"], pooled: false, **options)
    sessions = Array.new(2) { spy_on(Queen::Worker::Session.new) }.each { as_pooled(_1) if pooled }
    Queen::Worker::Session.stub(:new, -> { sessions.shift }) do
      start_worker(queues, stop_timeout: 3600, **options)
      yield
      stop_worker
    end
  end

  # Notes the calls, and breaks the connection instead of returning the next answer that contains a text of @fatal.
  def spy_on(session)
    calls = @calls
    fatal = @fatal
    session.define_singleton_method(:value) do |statement, *values, **options|
      calls << [statement[/worker_\w+/], values]
      answer = super(statement, *values, **options)
      next answer unless fatal.reject! { |text| answer.include?(text) }

      close
      raise IOError
    end
    session
  end
end
