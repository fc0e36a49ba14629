# frozen_string_literal: true

module Queen
  # The server's calls for the steps of a running job. Each ends the run if the job is no longer this worker's.
  class StepCalls
    AWAIT = "SELECT outcome, result::text FROM queen.await_step($1::uuid, $2::uuid, $3, $4::interval, $5::jsonb)"
    # jsonb sorts keys and rewrites numbers, and the first run must see what later ones will.
    SAVE = "SELECT queen.save_step($1::uuid, $2::uuid, $3, $4::jsonb, $5::jsonb) AS saved, $4::jsonb::text AS result"
    LOAD = "SELECT queen.load_steps($1::uuid, $2::uuid)::text AS loaded"
    CHILDREN = "SELECT message_id::text, duplicate " \
               "FROM queen.enqueue_children($1::uuid, $2::uuid, $3, $4::jsonb, $5::jsonb)"
    BEGIN_STEP = "SELECT queen.begin_step($1::uuid, $2::uuid, $3, $4::jsonb) AS answer"
    PASSED = "SELECT queen.had_passed($1::uuid, $2::uuid, $3, $4::jsonb) AS answer"
    ANY = "SELECT true FROM queen.list_steps($1, $2::uuid, '{\"max_rows\": 1}')"
    OPEN = %w[absent pending].freeze
    # After these SQLSTATEs, a new connection may also find the new primary.
    OUTAGE = /\A(08|57P|25006)/

    # Whether a step was refused for the size of its result, or for the number of the job's steps.
    def self.too_large?(error) = error.sql&.include?("queen.save_step(") && Database.sqlstate(error.cause) == "54000"

    def initialize(delivery, lease)
      @delivery = delivery
      @lease = lease
      @own_attempts = {}
    end

    # Like look, but from the steps that were read at once, if they tell.
    def find(name, **identity)
      known(name, **identity) || Transactions.reading("await_step") { |pool| look(name, pool:, **identity) }
    end

    # Returns the outcome and result, unless the name is that of another kind of step.
    def expect(name, found, outcomes)
      outcomes.include?(found.first) ? found : raise(Error, "the job has another kind of step named #{name.inspect}")
    end

    # The name and round of the wait for which the job was woken. That is not worth failing a job that has ended.
    def woken_by
      (@loaded ||= load_steps)["woken_by"]&.values_at("step", "round")
    rescue ActiveRecord::ActiveRecordError, PG::Error
      nil
    end

    # Whether a wait had ended before this run. That reads no signal.
    def ended?(name, round) = !OPEN.include?(steps.dig([name, round, false], "outcome") || "absent")

    # The names and rounds of the steps and waits that earlier runs went on to after this failure.
    def after(name, failure) = steps.dig([name, failure, true], "then").to_a.map { _1.values_at("step", "round") }

    # The name and round of the furthest step or wait that earlier runs came to, or nil.
    def last = loaded["last"]&.values_at("step", "round")
    def passed = loaded["passed"] || {}

    def store_passed(name, replaying)
      leased { query(PASSED, name, Codec.generate({ replaying: })) }.first["answer"]
    end

    # Returns "begun", "last_attempt", "saved" or "cancelled".
    def begin_step(name, failure:, **options)
      @own_attempts[name] = true if options[:max_attempts]
      answer = repeating { query(BEGIN_STEP, name, Codec.generate({ failure:, **options.compact })) }.first["answer"]
      @lease.commits.note(name, failure, saved: true) if answer == "cancelled"
      @cancelled_now ||= answer == "cancelled"
      answer == "lost" ? lost : answer
    end

    # Returns the step's outcome and result.
    def look(name, pool: Pools.home, **options)
      answer(repeating(pool) { query(AWAIT, name, nil, Codec.generate({ wait: false, **options }), pool:).first })
    end

    # The same, but "waiting" has ended the delivery, so a heartbeat that finds no lease is no alarm.
    def await(name, timeout, **options)
      row = known(name, **options.slice(:round))
      return row if row && !OPEN.include?(row.first)

      look(name) if @lease.completing?
      repeating do
        @lease.ending do
          row = query(AWAIT, name, timeout && Codec.interval(timeout), Codec.generate(options)).first
          row["outcome"] == "waiting"
        end
      end
      @cancelled_now ||= row["outcome"] == "cancelled" && !ended?(name, options.fetch(:round, 1))
      answer(row)
    end

    # Whether a cancellation has come in this run, and not only in its replay.
    def cancelled_now? = @cancelled_now || false

    # Saves the JSON that the block returns, and returns its value.
    def save(name, pool, **options)
      completed_before = @lease.completing?
      json = yield
      # A block that was told to stop may have done only a part of its work.
      lost if @lease.signalled? && !@lease.completing?
      # If an error follows, only the server knows whether the step has committed.
      steps.store([name, 1, false], { "large" => true })
      row = insert(name, json, pool, **options)
      return Codec.parse(row["result"] || "null") if row["saved"] || (@lease.completing? && !completed_before)

      # A call that was repeated after its answer got lost finds its own step.
      outcome, stored = look(name, pool:) unless in_transaction?(pool)
      outcome == "saved" ? stored : lost
    end

    def save_failure(name, failure, json, pool, **options)
      insert(name, json, pool, failure:, **options)["saved"] || look(name, pool:, failure:).first == "failed" || lost
    end

    # Ends the run before a step's work if that step could not be saved.
    def check
      lost if @lease.signalled?
    end

    def add_children(name, flow, **options)
      rows = leased { query(CHILDREN, name, flow.dump, Codec.generate(options.compact)) }
      @lease.commits.note(name, saved: true)
      flow.inserted(rows) if rows.any?
    end

    # A delivery does not tell of early signals. A role that may not ask could not retry the job in place either.
    def any?
      Database.transaction(Pools.home) { Database.query(ANY, @delivery.queue, @delivery.message_id).any? }
    rescue SetupError
      false
    end

    private

    # The end of a step with its own attempts restarts the job's, even if that step is inside another.
    def insert(name, json, pool, **options)
      options[:reset_attempts] = @own_attempts[name]
      row = repeating(pool) { query(SAVE, name, json, Codec.generate(options.compact), pool:).first }
      @lease.commits.note(name, options[:failure], saved: row["saved"])
      row
    end

    def load_steps
      @delivery.steps? ? Codec.parse(query(LOAD).first["loaded"]) : { "steps" => [] }
    end

    def loaded
      @loaded ||= @delivery.steps? ? repeating { load_steps } : load_steps
      @loaded["steps"] ? @loaded : lost
    end

    def steps = @steps ||= loaded["steps"].index_by { [_1["step"], _1["round"], _1["kind"] == "failure"] }

    def known(name, round: 1, failure: nil)
      step = steps.fetch([name, failure || round, !failure.nil?], { "outcome" => "absent" })
      step.values_at("outcome", "result") unless step["large"]
    end

    # For a call that raises if the lease is lost.
    def leased(&call)
      repeating(&call)
    rescue ActiveRecord::StatementInvalid => e
      Database.sqlstate(e.cause) == "QN001" ? lost : raise
    end

    # Outlasts an outage for as long as the lease does, or a step's work would be done again.
    def repeating(pool = Pools.home)
      return yield if in_transaction?(pool)

      (0..).each do |failures|
        pool.with_connection(&:reconnect!) if failures.positive?
        return yield
      rescue ActiveRecord::ActiveRecordError, PG::Error => e
        raise unless outage?(e)

        lost if @lease.doubtful?
        sleep([0.1 * failures, 1].min)
      end
    end

    def in_transaction?(pool) = pool.active_connection?&.transaction_open?

    def outage?(error)
      [error, error.cause].any? do |each|
        case each
        when ActiveRecord::ConnectionTimeoutError then false
        when ActiveRecord::ConnectionNotEstablished, PG::ConnectionBad, PG::UnableToSend then true
        else OUTAGE.match?(Database.sqlstate(each))
        end
      end
    end

    def query(sql, *values, pool: Pools.home)
      committed = @lease.commits.earlier(values.first)
      sql = sql.sub("$2::uuid", "queen.check_lease($1::uuid, $2::uuid, $#{values.size + 3}::jsonb)") if committed
      Database.query(sql, @delivery.message_id, @lease.token, *values, *committed, pool:)
    end

    def answer(row)
      row["outcome"] == "lost" ? lost : [row["outcome"], Codec.parse(row["result"] || "null")]
    end

    def lost
      raise Error, "#{@delivery.label} has called queen.complete!, so it has no steps any more" if @lease.completing?

      @lease.signal
      raise Interrupt, "it was cancelled, or its lease is lost"
    end
  end
end
