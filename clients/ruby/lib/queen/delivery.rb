# frozen_string_literal: true

require "digest"

module Queen
  # One attempt at a job or at a message of a log. Jobs and consumers have it as +queen+.
  class Delivery
    # The fields of a job, and the arrays in which a partition has them.
    ARRAYS = { "id" => "ids", "message" => "messages", "payload" => "payloads", "headers" => "headers",
               "idempotency_key" => "idempotency_keys" }.freeze
    private_constant :ARRAYS

    attr_reader :queue, :message_id, :group, :partition, :offset, :successors, :time_limit, :lease
    attr_accessor :idempotency_key, :retries_exhausted
    # The error that discard_on, retry_on or rescue_from has handled.
    attr_accessor :rescued
    # The message with which a continuation goes on, as a field of queen.enqueue_many.
    attr_accessor :checkpoint # :nodoc:
    # The JSON with which the job is completed, and whether it has asked to keep that.
    attr_accessor :result, :keep_result # :nodoc:
    # The time limits of the steps under way.
    attr_reader :step_limits # :nodoc:
    # What a test has planned for the job.
    attr_accessor :mishaps # :nodoc:
    attr_writer :steps, :executions # :nodoc:

    delegate :step, :sleep_for, :sleep_until, :wait_for, :children, :needs, :cancellable, :had_passed?, to: :steps

    class << self
      # The delivery that this thread works on, or nil.
      def current
        Thread.current.thread_variable_get(:queen_delivery)
      end

      def with(delivery) # :nodoc:
        outer = current
        Thread.current.thread_variable_set(:queen_delivery, delivery)
        yield
      ensure
        Thread.current.thread_variable_set(:queen_delivery, outer)
      end

      # The job, or the messages, of an element of "deliveries" from queen.worker_take.
      def all_of(taken, lease) # :nodoc:
        rows = taken["ids"]&.each_index&.map { |index| message_of(taken, index) } || [taken]
        rows.map { |row| new({ "message_id" => row["id"], "idempotency_key" => row["id"], **row }, lease) }
      end

      private

      def message_of(taken, index)
        own = ARRAYS.transform_values { |array| taken.dig(array, index) }
        { **taken.slice("queue", "partition", "attempt"), **own,
          "consumer_group" => taken["group"], "msg_offset" => taken["offset"] + index }.compact
      end
    end

    # Without a lease it stands in for the delivery of a job that queen did not deliver, as after perform_now.
    def initialize(row, lease = nil) # :nodoc:
      @row = row
      @lease = lease
      @queue, @message_id, @idempotency_key, @group, @partition =
        row.values_at("queue", "message_id", "idempotency_key", "consumer_group", "partition")
      @offset = row["msg_offset"]&.to_i
      @successors = []
      @step_limits = []
    end

    # Active Job counts its own retries, as executions.
    def attempt = attempts_used(@executions)

    # The server excuses Active Job's retries, and the attempts before a step that has reset them.
    def attempts_used(most_excused = nil) # :nodoc:
      number = @row.fetch("attempt", 1).to_i
      excused = headers[Successors::COUNT] if number > 1 && !offset
      excused.is_a?(Integer) ? (number - excused.clamp(0..most_excused)).clamp(1..number) : number
    end

    # An idempotency key for one step, by default the one under way. It equals queen.step_key in SQL.
    def step_key(name = nil)
      name ||= current_step or raise ArgumentError, "outside a step, queen.step_key needs a name"
      raise Error, "a batch has no key: each of its messages has an idempotency_key" unless idempotency_key

      bytes = Digest::SHA256.digest([idempotency_key.delete("-"), Codec.name(name)].pack("H32a*")).bytes
      bytes[6] = (bytes[6] & 0x0f) | 0x80
      bytes[8] = (bytes[8] & 0x3f) | 0x80
      bytes.pack("C16").unpack("H8H4H4H4H12").join("-")
    end

    def headers
      @headers ||= Codec.parse(@row["headers"] || "{}")
    end

    def key
      headers["queen_key"]
    end

    # Whether the job was cancelled, or its lease is lost. Once this has returned true, the result no longer counts.
    def cancelled?
      @lease ? @lease.cancelled? : false
    end

    # Whether the work should end soon: it is cancelled, or its worker is stopping.
    def stopping?
      @lease ? @lease.stopping? : false
    end

    # Tells the web UI and Queen.get_job how far the job is. A heartbeat sends that a second later.
    def progress(done, total = nil, text = nil)
      values = Progress.check(done, total, text)
      @lease&.progress(values) unless offset
      nil
    end

    # Completes the message in the current transaction, so that the work and its completion commit together.
    def complete!(result = nil)
      return unless @lease

      @result = Result.dump(result)
      complete
    end

    # Commits the block's writes with the completion. Code that was told to stop may have done only a part of them.
    def exactly_once(model) # :nodoc:
      @exactly_once = true
      Transactions.whole(model) do
        value = yield
        raise Interrupt, "it was cancelled, or its lease is lost" if @lease.signalled?
        next if @completed

        returned(value)
        complete
      end
    end

    # After complete!, only that commit completes a log's message. For a job, the server sees to that.
    def check_commit # :nodoc:
      raise Error, "the consumer has called queen.complete! in a transaction that did not commit" if @uncommitted
    end

    def in_step(name) # :nodoc:
      outer = current_step
      Thread.current[:queen_step] = name
      yield
    ensure
      Thread.current[:queen_step] = outer
    end

    def current_step = Thread.current[:queen_step] # :nodoc:
    def current? = equal?(Delivery.current) # :nodoc:
    def exactly_once? = @exactly_once || false # :nodoc:

    def steps = @steps || raise(Error, "only a job has steps") # :nodoc:
    def steps? = @row.fetch("has_steps", false) # :nodoc:
    def needed? = @row.fetch("is_needed", false) # :nodoc:
    def awaited = @steps&.awaited # :nodoc:

    # Most jobs return something by accident, so it is stored only if somebody wants it.
    def returned(value) # :nodoc:
      @steps&.finish
      wanted = (needed? || keep_result) && !rescued && successors.empty?
      @result = (Result.dump_or_fail(value, "the job") if wanted)
    end

    # A retry is reported as this attempt's outcome. After complete! it is too late for that, and it is a new job.
    # A retry for an error still waits: it is due only if complete! is rolled back.
    def follow_with(successor) # :nodoc:
      @lease.completing? && !successor.error ? Successors.add(successor.job) : successors << successor
    end

    def note_sent(ids) # :nodoc:
      @sent_itself = true if ids.include?(message_id)
    end

    # Whether a job that it has enqueued was dropped as its own duplicate. With complete!, the server adds that job.
    def swallowed_next? # :nodoc:
      @sent_itself && !@lease.completing?
    end

    # Whether the error makes a dead letter.
    def fatal?(error) # :nodoc:
      return false if error.is_a?(Postpone) || error.is_a?(Lost) || error.instance_of?(Interrupt)

      error.is_a?(Fail) || (retries_exhausted && !error.is_a?(Retry)) || last_attempt?
    end

    def limit_time(seconds) # :nodoc:
      @time_limit = seconds
      @lease&.news&.post if seconds
    end

    # For error trackers.
    def context = { queue:, id: message_id, attempt: } # :nodoc:

    def label # :nodoc:
      "#{offset ? 'message' : 'job'} #{message_id} of #{queue.inspect}"
    end

    # Returns the value of a JSON message and nil, or nil and the bytes.
    def content # :nodoc:
      @row["message"] ? Envelope.unseal(Codec.parse(@row["message"])) : [nil, @row["payload"]&.unpack1("m")]
    end

    def as_written? = @row["message"]&.start_with?(Codec::AS_WRITTEN) # :nodoc:

    def inspect
      "#<#{self.class} queue: #{queue.inspect}, message_id: #{message_id.inspect}, attempt: #{attempt}>"
    end

    private

    def last_attempt?
      own = @steps&.last_attempt
      own.nil? ? (@lease&.last_attempt? && !@steps&.reset?) || false : own
    end

    def complete
      @steps&.finish
      @completed = Transactions.completing { |pool| @lease.complete(self, pool).tap { watch_commit(pool) } }
      raise Lost, "message #{message_id} is no longer this worker's" unless @completed
    end

    def watch_commit(pool)
      connection = pool.active_connection?
      @uncommitted = offset && connection&.transaction_open?
      AfterCommit.new([connection], partly_committed: false) { @uncommitted = false } if @uncommitted
    end
  end
end
