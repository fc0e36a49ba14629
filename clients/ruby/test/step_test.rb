# frozen_string_literal: true

require "step_testing"

class StepTest < QueenTest
  include StepTesting

  class Foreign < ActiveRecord::Base
    self.abstract_class = true
  end

  class RenamedJob < ScriptJob
    queen_options dedup_name: "ScriptJob"
  end

  class RoutedJob < ScriptJob
    queue_as { :payments }
  end

  test "a misplaced step or wait is a dead letter at once, whatever the job rescues or retries" do
    Foreign.establish_connection(Note.connection_db_config.configuration_hash.merge(database: "postgres"))
    seen = @seen
    slips = [
      [/with_lock/, -> { Note.first.with_lock { queen.step(:a) { seen << 1 } } }],
      [/with_lock/, -> { Foreign.transaction { queen.step(:a) { seen << 1 } } }],
      [/with_lock/, -> { queen.step(:a) { queen.step(:b) { seen << 1 } } }],
      [/cannot be stored/, -> { queen.step(:a, transaction: false) { Float::NAN } }],
      [/use next/, -> { queen.step(:a) { break Note.create! } }],
      [/cannot wait/, -> { Note.transaction { Note.create! && queen.wait_for(:go) } }],
      [/cannot wait/, -> { queen.step(:a) { Note.create! && suppress(StandardError) { queen.sleep_for(:nap, 1) } } }],
      [/cannot wait/, -> { queen.step(:a, transaction: false) { queen.sleep_for(:nap, 1) } }]
    ]
    reactions = [-> { raise }, -> {}, -> { raise IOError }, -> { queen.step(:refund) { seen << 2 } }]
    Note.create!(text: "only")
    slips.product(reactions) do |(pattern, slip), reaction|
      enqueue(StubbornJob) do
        instance_exec(&slip)
      rescue StandardError
        instance_exec(&reaction)
      end
      assert_match pattern, replay.first.message
      assert_equal ["dead", ["only"], []], [state, notes, all_seen]
    end
  ensure
    Foreign.remove_connection
  end

  test "a step that is saved already is replayed inside a transaction" do
    enqueue { Note.create!(text: Note.transaction { queen.step(:a) { "new" } }) }
    save_step("a", "saved")
    assert_equal [[], ["saved"], ""], [replay, notes, @log.string]
  end

  test "a signal's value may have keep" do
    enqueue { Note.create!(text: queen.wait_for(:go).to_json) }
    replay
    assert_equal %w[signalled too_late], Array.new(2) { signal(:go, keep: true) }
    assert_equal [[], ['{"keep":true}']], [replay, notes]
    assert_match "sends keep:", @log.string
  end

  test "no step runs while the job leaves for a wait" do
    enqueue do
      queen.wait_for(:go)
    ensure
      queen.step(:after, transaction: false) { Note.create!(text: "after") }
    end
    assert_equal [[], "waiting", []], [replay, state, notes]
  end

  test "a step that rolls back by itself is nil in each run" do
    seen = @seen
    enqueue do
      seen << queen.step(:ship) { Note.create! && seen.empty? ? raise(ActiveRecord::Rollback) : "shipped" }
      queen.sleep_for(:nap, 1.hour)
    end
    assert_equal [[], [nil, nil], []], [replay(2), all_seen, notes]
  end

  test "a result has its types in each run" do
    values = [BigDecimal("9.90"), :paid, Date.new(2001, 2, 3), Time.utc(2001, 2, 3, 4, 5, 6, 7), Time.zone.at(7),
              3.days, Note.create!, { id: [{ 1 => :a, "b" => 1.5 }] }, { a: BigDecimal(1) }.with_indifferent_access,
              { "$queen" => "ruby/decimal", "value" => "1" }, { "_aj_globalid" => "x" }, nil]
    seen = @seen
    enqueue do
      seen << values.each_with_index.map { |value, index| queen.step(index) { value } }
      queen.sleep_for(:nap, 1.hour)
    end
    replay(2)
    runs = all_seen
    assert_equal [values] * 2, runs
    assert_equal [values.map(&:class)] * 2, runs.map { _1.map(&:class) }
  end

  test "a deleted record keeps its class and id" do
    note = Note.create!
    seen = @seen
    enqueue { seen << queen.step(:delete) { note.destroy! } }
    assert_equal [[], [note]], [replay, all_seen]
  end

  test "results that were stored as plain JSON are replayed as they are" do
    stored = [{ "price" => "9.9", "at" => "2001-02-03T04:05:06.000Z", "_aj_symbol_keys" => ["price"] }, "paid",
              { "$queen" => "decimal", "value" => "1" }, [{ "_aj_globalid" => "gid://shop/Note/1" }]]
    seen = @seen
    enqueue { stored.each_index { |index| seen << queen.step(index) { :new } } }
    stored.each_with_index { |result, index| save_step(index.to_s, result) }
    assert_equal [[], stored], [replay, all_seen]
  end

  test "an error that the job has gone on from is raised again, with its fields, and its step does not run" do
    seen = @seen
    enqueue do
      2.times do
        queen.step(:ship) { seen << :tried and raise OutOfStock.new(colour: :blue) }
      rescue OutOfStock => e
        seen << [e.message, e.colour]
      end
      queen.step(:refund) { Note.create!(text: "refund") }
      queen.sleep_for(:nap, 1.hour)
    end
    replay
    assert_equal [[], nil, ["refund"]], [replay, state, notes]
    assert_equal({ :tried => 2, ["no blue ones", :blue] => 4 }, all_seen.tally)
  end

  test "an error that the job has not gone on from is retried, even if it has tried the step again" do
    enqueue do
      suppress(IOError) { queen.step(:ship) { raise IOError } }
      queen.step(:ship) { queen.attempt == 1 ? raise(IOError) : Note.create!(text: "shipped") }
    end
    assert_equal [[IOError], ["shipped"]], [replay(2).map(&:class), notes]
  end

  test "a saved error that escapes is a dead letter, until it is forgotten" do
    [ScriptJob, StubbornJob].each do |job_class|
      errors = [OutOfStock.new(colour: "red")]
      enqueue(job_class) do
        queen.step(:ship) { errors.any? ? raise(errors.pop) : Note.create!(text: "shipped") }
      rescue OutOfStock
        queen.step(:alert) { nil }
        raise
      end
      assert_match(/"ship" .*no red ones.*--retry --forget ship/, replay.first.message)
      assert_equal ["dead", 1], [state, Queen.forget_failure("default", @id, :ship)]
      sql("SELECT queen.run_job('default', ?)", @id)
      assert_equal [[], nil], [replay, state]
    end
    assert_equal %w[shipped shipped], notes
  end

  test "each saved step restarts queen's attempts and those of retry_on, also across a wait" do
    [ScriptJob, StubbornJob].product([false, true]) do |job_class, sleeps|
      failed = []
      enqueue(job_class, max_attempts: 2) do
        4.times do |number|
          queen.step(number) { failed[number] ? nil : (failed[number] = queen.attempt) && raise(IOError) }
          queen.sleep_for("nap #{number}", 1.hour) if sleeps
        end
      end
      replay(9)
      assert_equal [nil, job_class == ScriptJob ? [1, 2, 3, 4] : [1] * 4], [state, failed]
    end
  end

  test "a replayed step restarts no attempts" do
    [ScriptJob, StubbornJob].each do |job_class|
      enqueue(job_class, max_attempts: 2) { queen.step(:a) { 1 } && raise(IOError) }
      assert_equal [2, "dead"], [replay(3).size + (job_class == StubbornJob ? 1 : 0), state]
    end
  end

  test "a stopping worker gives the job back before its next step, and uses no attempt" do
    seen = @seen
    enqueue(max_attempts: 1) do
      queen.step(:first) { seen << :begun and (sleep 0.01 until queen.stopping?) }
      queen.step(:second) { Note.create!(text: queen.attempt) }
    end
    start_worker
    next_seen
    stop_worker
    assert_equal ["ready", []], [state, notes]
    assert_equal [[], ["1"], []], [replay, notes, all_seen]
  end

  test "a job that completes without coming back to its wait is reported" do
    [-> {}, -> { queen.complete! }, -> { queen.wait_for(:approval) }].each do |resumed|
      runs = [-> { queen.wait_for(:approval) }, resumed]
      enqueue { instance_exec(&runs.shift) }
      replay
      signal(:approval)
      assert_equal [[], nil], [replay, state]
    end
    assert_equal 2, @log.string.scan(/without coming back to its wait "approval"/).size
  end

  test "a job waits for a name again, and gets a signal that is kept or sent by its key" do
    seen = @seen
    with_setting(ScriptJob, :queen_defaults, { dedup_key: "order-17" }) do
      enqueue { seen << Array.new(4) { queen.wait_for(:approval, timeout: 1.day) }.tap { queen.wait_for(:end) } }
    end
    replay(2)
    assert_equal %w[signalled too_late kept], [signal(:approval, by: "ada"), signal(:approval, 2),
                                               signal(:approval, nil, keep: true)]
    assert_equal "kept", ScriptJob.signal_by_key("order-17", :approval, 4, keep: true)
    assert_equal "signalled", Queen.signal_by_key("default", "ScriptJob:order-17", :end)
    perform_queen_jobs
    assert_equal [[nil, { "by" => "ada" }, true, 4]], all_seen
  end

  test "a renamed class keeps its jobs' keys with dedup_name" do
    enqueue(dedup_key: "order-17") { Note.create!(text: queen.wait_for(:paid)) }
    assert_predicate RenamedJob.set(dedup_key: "order-17").perform_later, :queen_duplicate?
    assert_equal ["signalled", [], ["card"]], [RenamedJob.signal_by_key("order-17", :paid, "card"), replay, notes]
    assert_raises(Queen::EncodeError) { RenamedJob.queen_options(dedup_name: "") }
  end

  test "a signal by key finds its job in the queues that it is given, and does not guess what a block chooses" do
    configure("default")
    enqueue(RoutedJob, dedup_key: "order-17") { Note.create!(text: queen.wait_for(:paid)) }
    replay
    assert_match "needs queue:", assert_raises(ArgumentError) { RoutedJob.signal_by_key("order-17", :paid) }.message
    answers = [%i[default payments], %i[payments default]].map do |queue|
      RoutedJob.signal_by_key("order-17", :paid, "card", queue:)
    end
    assert_equal [%w[signalled too_late], [], ["card"]], [answers, replay, notes]
  end

  test "a signal for no job in any of its queues raises, unless it may miss" do
    queue = %w[default payments].each { configure(_1) }
    error = assert_raises(ActiveRecord::StatementInvalid) { ScriptJob.signal_by_key("nobody", :go, queue:) }
    assert_equal "42704", Queen::Database.sqlstate(error.cause)
    assert_equal "absent", ScriptJob.signal_by_key("nobody", :go, queue:, missing_ok: true)
  end

  test "of a step's result, only what Active Job serializes is stored, and only a job that uses the rest dies" do
    client = Object.new.tap { _1.instance_variable_set(:@api_key, "secret") }
    [client, Struct.new(:api_key).new("secret")].each do |object|
      enqueue(StubbornJob) { "the key is #{queen.step(:a) { [1, object] }.last}" }
      assert_match "Active Job cannot serialize it", replay.first.message
      assert_equal "dead", state
      assert_no_match "secret", Queen.list_steps("default", @id).to_json
      enqueue(keep_result: true) { queen.step(:a) { object } }
      assert_equal [[], nil], [replay, state]
    end
  end

  test "a signal wakes a job that waits under its former name" do
    names = %i[approval approved]
    enqueue { queen.wait_for(names.shift) }
    replay
    signal(:approved)
    assert_equal [[], nil], [replay, state]
  end

  test "a duplicate flow adds nothing" do
    flows = Array.new(2) do
      Queen.enqueue_flow { |flow| flow.add(NoteJob.new("last"), dedup_key: 7, needs: flow.add(NoteJob.new("first"))) }
    end
    assert_equal [[], %w[first last], [false, true]], [replay, notes, flows.map(&:queen_duplicate?)]
  end

  test "with duplicates: :job, a duplicate flow adds the jobs that its duplicate needs" do
    send_flow = lambda do |**options|
      Queen.enqueue_flow(**options) { _1.add(NoteJob.new("last"), dedup_key: 7, needs: _1.add(NoteJob.new("first"))) }
    end
    2.times { send_flow.call(duplicates: :job) }
    Queen.config.duplicates = :job
    send_flow.call
    send_flow.call(duplicates: :flow)
    assert_equal [[], { "first" => 3, "last" => 1 }], [replay, notes.tally]
  end

  test "a parent waits for its dead child to be retried" do
    errors = [Queen::Fail.new]
    enqueue do |child|
      next errors.any? ? raise(errors.pop) : 7 if child

      Note.create!(text: queen.children(:parts, ScriptJob.new(true)).map(&:result))
    end
    assert_equal [1, "waiting"], [replay(2).size, state]
    sql("SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('default', 'dead')")
    assert_equal [[], ["[7]"]], [replay, notes]
  end

  test "children that have timed out are read in each run" do
    seen = @seen
    enqueue do
      seen << queen.children(:parts, timeout: 1.hour) { _1.add_message("python", {}) }.map(&:state)
      queen.sleep_for(:nap, 1.hour)
    end
    replay
    sql("SELECT queen.run_job('default', ?)", @id)
    assert_equal [[], [["unfinished"]] * 2], [replay(2), all_seen]
  end

  test "a step's key is the server's, in each attempt" do
    seen = @seen
    enqueue { queen.step("zählen") { seen << [queen.step_key, queen.step_key(:refund)] and raise IOError } }
    replay(2)
    assert_equal [%w[zählen refund].map { value("SELECT queen.step_key(?, ?)::text", @id, _1) }] * 2, all_seen
    script { queen.step(:a) { queen.step_key } == queen.step_key(:a) && queen.step_key }
    assert_raises(ArgumentError) { ScriptJob.perform_now }
  end

  test "a replay reads its steps in one call" do
    enqueue { 9.times { |n| queen.step(n) { n } && n % 3 == 2 && queen.sleep_for("nap #{n}", 1.hour) } }
    calls = []
    count = ->(*, event) { calls << event[:sql][/queen\.(load_steps|\w+_step)\(/, 1] }
    ActiveSupport::Notifications.subscribed(count, "sql.active_record") { replay(4) }
    assert_equal [nil, { "save_step" => 9, "await_step" => 3, "load_steps" => 3 }], [state, calls.compact.tally]
  end

  test "with queen_exactly_once, the writes commit with the completion and result, or not at all" do
    configure("default", keep_finished: "1 day")
    ends = [-> { raise IOError }, -> { raise Queen::Postpone.new(delay: 1.hour) }, -> { queen.lease.signal }, -> { 7 }]
    enqueue(WholeJob, keep_result: true) { Note.create!(text: ends.size) && instance_exec(&ends.shift) }
    transactions = []
    note = ->(*, event) { transactions << Note.connection.transaction_open? if event[:sql].include?("worker_report") }
    ActiveSupport::Notifications.subscribed(note, "sql.active_record") { replay(3) }
    assert_equal [["1"], 7, 1], [notes, Queen.get_job("default", @id)["result"], transactions.count(true)]
  end

  test "queen_exactly_once refuses steps, waits and another database" do
    Foreign.establish_connection(Note.connection_db_config.configuration_hash.merge(database: "postgres"))
    apart = self.class.const_set(:ApartJob, Class.new(StubbornJob) { queen_exactly_once using: Foreign })
    [WholeJob, WholeJob, apart].zip([-> { queen.step(:a) { nil } }, -> { queen.wait_for(:a) }, -> {}]) do |job, slip|
      enqueue(job) { Note.create! && instance_exec(&slip) }
      assert_match "queen_exactly_once", replay.first.message
      assert_equal ["dead", []], [state, notes]
    end
  ensure
    Foreign.remove_connection
  end

  test "queen_exactly_once rolls back a consumer's failed call" do
    configure("orders", "log")
    with_setting(ScriptConsumer, :queen_transaction, nil) do
      ScriptConsumer.queen_exactly_once
      script(ScriptConsumer) do |message|
        Note.create!(text: "#{message} #{queen.attempt}")
        raise Queen::Retry.new(delay: 0) if queen.attempt == 1
      end
      Queen.push("orders", "paid")
      start_worker(["orders"])
      eventually { notes.any? }
      stop_worker
    end
    assert_equal ["paid 2"], notes
  end
end

# Errors around steps, as applications catch them.
class StepErrorTest < QueenTest
  include StepTesting

  class CheckedNote < Note
    validates :text, presence: true
    after_commit { raise IOError if text == "shipped" }
  end

  class Form
    include ActiveModel::Model
    attr_accessor :name

    validates :name, presence: true
  end

  test "a replayed error is rescued and read like the first" do
    note = CheckedNote.create!(text: "valid")
    cases = [
      [Errno::ENOENT, -> { File.read("/nowhere") }, :errno.to_proc],
      [ActiveRecord::RecordNotFound, -> { Note.find(0) }, ->(e) { [e.model, e.id] }],
      [ActiveRecord::RecordNotUnique, -> { Note.create!(id: note.id) }, ->(e) { [e.cause.class, e.cause.message] }],
      [ActiveRecord::RecordInvalid, -> { CheckedNote.create! }, ->(e) { e.record.errors.details }],
      [ActiveRecord::RecordInvalid, -> { note.update!(text: "") }, ->(e) { [e.record, e.record.errors.to_a] }],
      [ActiveModel::ValidationError, -> { Form.new.validate! }, ->(e) { e.model.errors.to_a }],
      [OutOfStock, -> { raise(OutOfStock.new(colour: :red).tap { _1.instance_variable_set(:@source, "\0") }) },
       ->(e) { [e.colour, e.exception("other").message] }]
    ]
    seen = @seen
    enqueue do
      cases.each_with_index do |(kind, work, reader), index|
        queen.step(index) { work.call }
      rescue kind => e
        seen << [e.message, reader.call(e)]
      end
      queen.sleep_for(:nap, 1.hour)
    end
    assert_equal [[], nil], [replay(2), state]
    first, second = all_seen.each_slice(cases.size).to_a
    assert_equal first, second
  end

  test "a result that is too large is a dead letter, and an error that is too large is saved without its fields" do
    large = "x" * (17 << 20)
    enqueue { queen.step(:a, transaction: false) { large } }
    assert_equal [[Queen::Fail], "dead"], [replay.map(&:class), state]
    ship_or_refund { raise(IOError.new.tap { _1.instance_variable_set(:@body, large) }) }
    assert_equal [[], nil, ["refund"]], [replay, state, notes]
  end

  test "an error whose class is gone is replayed as its nearest base" do
    gone = self.class.const_set(:Gone, Class.new(IOError))
    enqueue { suppress(IOError) { queen.step(:a) { raise gone } } || queen.sleep_for(:nap, 1.hour) }
    replay
    self.class.send(:remove_const, :Gone)
    assert_equal [[], nil], [replay, state]
  end

  test "an error in the block of children is replayed" do
    errors = [IOError]
    enqueue do
      suppress(IOError) { queen.children(:parts) { errors.any? ? raise(errors.pop) : _1.add(NoteJob.new("part")) } }
      queen.sleep_for(:nap, 1.hour)
    end
    assert_equal [[], nil, []], [replay(2), state, notes]
  end

  test "a step that fails in a rescue clause is not handled as the error that was caught" do
    [ScriptJob::Obsolete, ScriptJob::Flaky].each do |caught|
      errors = [IOError]
      enqueue do
        queen.step(:ship) { raise caught }
      rescue caught
        queen.step(:refund) { errors.any? ? raise(errors.pop) : Note.create!(text: "refund") }
      end
      assert_equal [[IOError], nil], [replay(2).map(&:class), state]
    end
    assert_equal %w[refund refund], notes
  end

  test "a step has succeeded although after_commit raises" do
    ship_or_refund { CheckedNote.create!(text: "shipped") }
    assert_equal [[], nil, ["shipped"]], [replay, state, notes]
    assert_match(/step "ship" .* has committed despite IOError/, @log.string)
  end

  if Rails.respond_to?(:error)
    test "the error of a step's after_commit reaches the error trackers as unhandled, with its job and step" do
      seen = @seen
      tracker = Object.new
      tracker.define_singleton_method(:report) { |error, **details| seen << { error:, **details } }
      Rails.error.subscribe(tracker)
      ship_or_refund { CheckedNote.create!(text: "shipped") }
      replay
      reports = all_seen.map { [_1[:error].class, _1[:handled], _1.dig(:context, :queen)&.values_at(:id, :step)] }
      assert_equal [[IOError, false, [@id, "ship"]]], reports
    ensure
      Rails.error.unsubscribe(tracker)
    end
  end

  test "after a connection is lost at the commit, the server says whether the step is done" do
    [true, false].each do |commits|
      ship_or_refund do
        Note.connection.define_singleton_method(:commit_db_transaction) do
          singleton_class.remove_method(:commit_db_transaction)
          super() if commits
          execute("SELECT pg_terminate_backend(pg_backend_pid())")
        end
        Note.create!(text: "ship")
      end
      assert_equal [[], nil], [replay, state]
    end
    assert_equal %w[ship refund], notes
  end

  test "a job cannot go on from an error in reading its step" do
    [-> {}, -> { queen.step(:refund) { Note.create!(text: "refund") } }].each do |reaction|
      enqueue do
        queen.step(:ship) { Note.create!(text: "ship") }
        queen.sleep_for(:nap, 1.hour)
      rescue StandardError
        instance_exec(&reaction)
      end
      replay
      errors = [ActiveRecord::ConnectionTimeoutError]
      fault = ->(*, event) { raise errors.pop if errors.any? && event[:sql].include?("load_steps($1") }
      ActiveSupport::Notifications.subscribed(fault, "sql.active_record") { replay }
      assert_equal ["retrying", [], nil], [state, replay, state]
    end
    assert_equal %w[ship ship], notes
  end

  private

  def ship_or_refund(&ship)
    enqueue do
      queen.step(:ship, &ship)
    rescue StandardError
      queen.step(:refund) { Note.create!(text: "refund") }
    end
  end
end

# Steps whose data is in another database than queen.
class ForeignStepTest < QueenTest
  include StepTesting

  class Foreign < ActiveRecord::Base
    self.abstract_class = true
  end

  setup do
    Foreign.establish_connection(Note.connection_db_config.configuration_hash.merge(database: "postgres"))
    configure("mail")
  end

  teardown { Foreign.remove_connection }

  test "a job whose data has committed exists at once, so that it outlasts even a kill of its step" do
    seen = @seen
    others_see = -> { Thread.new { sent }.value }
    in_step_and_whole do
      Foreign.transaction { NoteJob.set(queue: "mail").perform_later("kept") }
      Foreign.transaction { NoteJob.set(queue: "mail").perform_later("dropped") && raise(ActiveRecord::Rollback) }
      seen << others_see.call
      NoteJob.set(queue: "mail").perform_later("the step's own")
      raise Queen::Fail
    end
    assert_equal [[%w[kept], %w[kept kept]], %w[kept kept]], [all_seen, sent]
  end

  test "after writes of the step, such a job waits for them, and is sent once however the step ends" do
    seen = @seen
    others_see = -> { Thread.new { sent }.value }
    lose_connection = -> { Note.connection.execute("SELECT pg_terminate_backend(pg_backend_pid())") }
    [-> {}, -> { raise Queen::Fail }, -> { raise ActiveRecord::Rollback }, lose_connection].each do |ending|
      in_step_and_whole do
        Note.create!
        before = others_see.call
        Foreign.transaction { NoteJob.set(queue: "mail").perform_later("kept") }
        seen << (others_see.call == before)
        ending.call
      end
    end
    assert_equal [[true] * 8, ["kept"] * 8], [all_seen, sent]
  end

  test "such a send does not wait for its own step's dedup key, nor overtake its push" do
    configure("orders", "log")
    enqueue do
      queen.step(:a) { Queen.push("orders", 1) && Foreign.transaction { Queen.push("orders", 2) } }
      queen.step(:b) do
        NoteJob.set(queue: "mail", dedup_key: "k").perform_later("first")
        Foreign.transaction { NoteJob.set(queue: "mail", dedup_key: "k").perform_later("second") }
      end
    end
    perform_queen_jobs(queue: "default")
    pushed = sql("SELECT message::text FROM queen.list_messages('orders') ORDER BY msg_offset").flatten
    assert_equal [["first"], %w[1 2]], [sent, pushed]
  end

  test "with a separate broker, a step's jobs exist at once, unless it has written to that database" do
    seen = @seen
    others_see = -> { Thread.new { Queen::Database.value("SELECT count(*) FROM queen.list_jobs('mail')") }.value }
    mail = ->(text) { NoteJob.set(queue: "mail").perform_later(text) }
    Foreign.establish_connection(Note.connection_db_config.configuration_hash)
    Queen.config.connection_class = Foreign.name
    enqueue do
      queen.step(:pay) do
        mail["audit"]
        Note.transaction { mail["receipt"] }
        Foreign.connection.execute("INSERT INTO notes DEFAULT VALUES")
        mail["about that note"]
        seen << others_see.call
        raise Queen::Fail
      end
    end
    connected_with(database: "postgres") do
      assert_raises(Queen::Fail) { perform_queen_jobs(queue: "default") }
    end
    assert_equal [[2], %w[audit receipt]], [all_seen, sent]
  end

  test "a step that cannot cover the models' writes says so once" do
    Foreign.establish_connection(Note.connection_db_config.configuration_hash)
    Queen.config.connection_class = Foreign.name
    enqueue { 2.times { queen.step(_1) { nil } } }
    perform_queen_jobs(queue: "default")
    assert_equal 1, @log.string.scan("covers only the pool of #{Foreign}").size
  end

  private

  def sent = jobs("mail").map { _1["message"]["arguments"].first }

  def in_step_and_whole(&work)
    { ScriptJob => proc { queen.step(:ship, &work) }, WholeJob => work }.each do |job_class, script|
      enqueue(job_class, &script)
      work_off
      Queen.cancel_job("default", @id)
    end
  end
end

class TransactionalStepTest < ActiveSupport::TestCase
  include ActiveRecord::TestFixtures
  include StepTesting

  test "the test's own transaction hides no slip, and is none" do
    note = Note.create!
    enqueue { note.with_lock { queen.step(:a) { nil } } }
    assert_raises(Queen::Fail) { perform_queen_jobs }
    enqueue(WholeJob) { note.update!(text: "whole") }
    assert_equal [1, nil, "whole"], [perform_queen_jobs, state, note.reload.text]
  end

  test "reminders, signals and compensation follow the test's clock" do
    enqueue do
      reminders = 0
      queen.step("remind #{reminders += 1}") { Note.create!(text: "remind") } until queen.wait_for(:go, timeout: 1.day)
      suppress(IOError) { queen.step(:ship) { Note.create!(text: "ship") && Note.count == 3 && raise(IOError) } }
      queen.step(:refund) { Note.create!(text: "refund") }
      queen.sleep_for(:survey, 1.day)
    end
    [[0, 0], [1.day, 1], [23.hours, 1], [1.hour, 2]].each do |time, count|
      travel time
      perform_queen_jobs
      assert_equal count, Note.count
    end
    signal(:go)
    assert_equal [[], nil, %w[remind remind refund]], [replay(2), state, Note.order(:id).pluck(:text)]
  end
end
